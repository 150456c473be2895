// An application on pgx. The test writes database.go.
package main

import (
	"context"
	"log"
	"net/http"
	"os"
)

var statements = map[string]string{
	"GET":  "SELECT count(*) FROM orders",
	"POST": "INSERT INTO orders VALUES (DEFAULT)",
}

func main() {
	pool, err := openPool(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	respond := func(response http.ResponseWriter, request *http.Request) {
		if _, err := pool.Exec(context.Background(), statements[request.Method]); err != nil {
			log.Print(err)
			response.WriteHeader(http.StatusInternalServerError)
		}
	}
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Args[1], http.HandlerFunc(respond)))
}
