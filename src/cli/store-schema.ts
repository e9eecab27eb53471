import { checkName, grantSql, setupSql } from '../engines/database/postgres/schema.ts'
import { type OutputOptions, report } from './output.ts'

interface SchemaOptions extends OutputOptions {
  readonly schema: string
  readonly role?: string
}

/** Implements `tsunagi store schema`. */
export async function printSchema(options: SchemaOptions): Promise<void> {
  const schema = checkName(options.schema, '--schema')
  const grants = options.role === undefined ? '' : `\n\n${grantSql(schema, checkName(options.role, '--role'))}`
  const sql = setupSql(schema, options.role) + grants
  report(options, { sql }, sql)
}
