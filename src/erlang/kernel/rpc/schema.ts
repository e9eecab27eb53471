import { OptionError, TsunagiError } from '../../../base/errors.ts'
import { rejectUnknownOptions } from '../../../base/options.ts'

/**
 * A schema that implements Standard Schema, version 1 (https://standardschema.dev), as provided by zod, valibot and
 * arktype.
 */
export interface StandardSchemaV1<Input = unknown, Output = Input> {
  readonly '~standard': StandardSchemaProps<Input, Output>
}

export interface StandardSchemaProps<Input = unknown, Output = Input> {
  readonly version: 1
  /** The library that the schema comes from. */
  readonly vendor: string
  readonly validate: (value: unknown) => StandardResult<Output> | Promise<StandardResult<Output>>
  /** Only for the type checker; undefined at run time. */
  readonly types?: { readonly input: Input; readonly output: Output } | undefined
}

/** The value that the schema returns, or the issues it found. */
export type StandardResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly StandardIssue[] }

/** A validation error reported by a Standard Schema. */
export interface StandardIssue {
  readonly message: string
  /** The path to the invalid part of the value. */
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/** The schemas of one function. */
export interface SchemaPair {
  readonly args?: StandardSchemaV1 | undefined
  readonly result?: StandardSchemaV1 | undefined
}

/** Checks an option that has `{ args, result }` schemas by function name. @throws OptionError */
export function checkSchemas(schemas: unknown = {}, option = 'schemas'): ReadonlyMap<string, SchemaPair> {
  if (typeof schemas !== 'object' || schemas === null) throw new OptionError(option, schemas, 'an object of schemas')

  const checked = new Map<string, SchemaPair>()
  for (const [name, given] of Object.entries(schemas)) {
    if (given === undefined) continue
    const path = `${option}.${name}`
    if (typeof given !== 'object' || given === null || '~standard' in given) {
      throw new OptionError(path, given, '{ args, result }')
    }
    rejectUnknownOptions(given, ['args', 'result'], `${path}.`)
    for (const [of, schema] of Object.entries(given)) if (schema !== undefined) checkSchema(schema, `${path}.${of}`)
    checked.set(name, given)
  }
  return checked
}

/** @throws OptionError for `option` */
export function checkSchema(schema: unknown, option: string): void {
  const standard = (schema as Partial<StandardSchemaV1> | null | undefined)?.['~standard']
  if (standard?.version === 1 && typeof standard.validate === 'function') return
  throw new OptionError(option, schema, 'a schema that follows Standard Schema, version 1')
}

/**
 * Returns the arguments as the schema has parsed them.
 *
 * @param where the prefix of the error message
 * @param name the function's key in the `schemas` option
 * @throws SchemaError; OptionError if the schema returns anything but a list
 */
export async function validateArgs(
  schemas: SchemaPair,
  given: readonly unknown[],
  where: string,
  name: string,
): Promise<readonly unknown[]> {
  const args = await validate(schemas.args, given, where, 'args')
  if (!Array.isArray(args)) throw new OptionError(`schemas.${name}.args`, args, 'a schema that returns a list')
  return args
}

/** Returns the result as the schema has parsed it. @throws SchemaError */
export function validateResult(schemas: SchemaPair, result: unknown, where: string): Promise<unknown> {
  return validate(schemas.result, result, where, 'result')
}

async function validate(
  schema: StandardSchemaV1 | undefined,
  value: unknown,
  where: string,
  of: 'args' | 'result',
): Promise<unknown> {
  if (schema === undefined) return value
  const result = await schema['~standard'].validate(value)
  if (result.issues !== undefined) throw new SchemaError(where, of, result.issues)
  return result.value
}

/** A problem that a schema found. */
export interface SchemaIssue {
  readonly message: string
  /** The path to the invalid part. For arguments, the first step is the index of the argument. */
  readonly path: readonly PropertyKey[]
}

/** Maximum number of issues listed in an error message. */
const MAX_ISSUES_SHOWN = 3

/** A schema rejected the arguments, in which case the function did not run, or the result. `code` is `ERR_SCHEMA`. */
export class SchemaError extends TsunagiError {
  readonly issues: readonly SchemaIssue[]
  /** Whether the arguments or the result failed validation. */
  readonly of: 'args' | 'result'

  constructor(where: string, of: 'args' | 'result', issues: readonly StandardIssue[]) {
    const plain = issues.map(({ message, path = [] }) => ({ message, path: path.map(toPathKey) }))
    const shown = plain
      .slice(0, MAX_ISSUES_SHOWN)
      .map(({ message, path }) => `${of}${path.map(step).join('')}: ${message}`)
    if (plain.length > MAX_ISSUES_SHOWN) shown.push(`and ${plain.length - MAX_ISSUES_SHOWN} more`)
    super('ERR_SCHEMA', `${where}: ${shown.join('; ')}`)
    this.of = of
    this.issues = plain
  }

  static {
    SchemaError.prototype.name = 'SchemaError'
  }
}

function toPathKey(step: PropertyKey | { readonly key: PropertyKey }): PropertyKey {
  return typeof step === 'object' ? step.key : step
}

function step(key: PropertyKey): string {
  return typeof key === 'string' && /^[a-z_$][\w$]*$/i.test(key) ? `.${key}` : `[${String(key)}]`
}
