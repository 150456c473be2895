# An application on ActiveRecord. The test writes database.yml.
require "active_record"
require "erb"
require "yaml"

ActiveRecord::Base.configurations = YAML.safe_load(ERB.new(File.read("database.yml")).result)
ActiveRecord::Base.establish_connection(:production)

class Order < ActiveRecord::Base
  self.primary_key = :id
end

shop = proc do |request|
  Order.connection_pool.with_connection { request["REQUEST_METHOD"] == "POST" ? Order.create! : Order.count }
  [200, {}, []]
end
run shop
