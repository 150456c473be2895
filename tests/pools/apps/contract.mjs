// Prisma's model of schema.sql. A contract that is defined in code needs no generator.
import { autoincrement, defineContract, postgres18, postgresDriver } from "@prisma/orm-postgres/contract-builder";

export const contract = defineContract(
  { requiredCapabilities: [...postgres18, ...postgresDriver] },
  ({ field, model, type }) => {
    const id = field.column(type.Int()).id().default(autoincrement());
    return { models: { Order: model("Order", { fields: { id } }).sql({ table: "orders" }) } };
  },
);
