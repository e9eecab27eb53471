import { OptionError, TsunagiError } from '../../base/errors.ts'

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

export interface StandardIssue {
  readonly message: string
  /** The path to the invalid part of the value. */
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/** @throws OptionError for `option` */
export function checkSchema(schema: unknown, option: string): StandardSchemaV1 {
  const standard = (schema as Partial<StandardSchemaV1> | null | undefined)?.['~standard']
  if (standard?.version === 1 && typeof standard.validate === 'function') return schema as StandardSchemaV1
  throw new OptionError(option, schema, 'a schema that follows Standard Schema, version 1')
}

/** A problem that a schema found. */
export interface SchemaIssue {
  readonly message: string
  /** The path to the invalid part. For arguments, the first step is the index of the argument. */
  readonly path: readonly PropertyKey[]
}

/** Maximum number of issues listed in an error message. */
const MAX_ISSUES_SHOWN = 3

/** A proxy's schema rejected the arguments (which were then not sent) or the result. `code` is `ERR_SCHEMA`. */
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
