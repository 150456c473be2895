# A drill as a Kubernetes Job. It is checked against the Kubernetes schema, and its arguments and
# environment are tested in Docker. It has not run on a real cluster.
#
# Push the tool's image to your registry. Set the image, the URL and the Secret below. Then run:
#
#   kubectl apply -f drill-job.yaml
#   kubectl wait --for=jsonpath='{.status.ready}'=1 --timeout=5m job/quorumeter-drill
#   kubectl logs --follow job/quorumeter-drill
#
# Cause a failover while the drill runs. The log ends with the result. To finish early once writes
# have resumed, keep following the log, and run `kubectl delete job quorumeter-drill`.
apiVersion: batch/v1
kind: Job
metadata:
  name: quorumeter-drill
spec:
  backoffLimit: 0  # a retry could hide a failed drill
  template:
    spec:
      restartPolicy: Never
      # After SIGTERM, the drill checks for lost writes, removes its table and prints the result.
      terminationGracePeriodSeconds: 300
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: drill
          image: registry.example/quorumeter
          args:
            - drill
            - postgresql://app@shop-rw/shop  # the Service that your application uses
            - --duration=10m
            - --expect=failover
            - --require=downtime<60s and lost=0
            - --yes
          env:
            - name: QUORUMETER_PASSWORD
              valueFrom:
                secretKeyRef: {name: shop-app, key: password}
          resources:
            requests: {cpu: 500m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: reports, mountPath: /reports}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: reports
          persistentVolumeClaim: {claimName: quorumeter-reports}
        - name: tmp
          emptyDir: {}
---
# It outlives the Job, and keeps the report and the history that --resume needs.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: quorumeter-reports
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
