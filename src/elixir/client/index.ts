export { fromElixirArgs } from './arguments.ts'
export type { Precision } from './calendar.ts'
export type { Changeset } from './changeset.ts'
export {
  type ClientNode,
  type ClientOptions,
  type ClientTarget,
  createClient,
  type Specs,
  type UntypedClient,
} from './client.ts'
export { fromElixir, toElixir } from './convert.ts'
export { ElixirError } from './exception.ts'
export { structName } from './origin.ts'
export type { Params, ParamValue, PropertyAlias } from './params.ts'
export type { Opaque } from './scalars.ts'
export type { OptionalParameter, Spec } from './spec.ts'
export type { Range, StructOptions } from './structs.ts'
// biome-ignore lint/performance/noReExportAll: unlike an object, a namespace keeps its members' docstrings.
export * as t from './t.ts'
export type { Fields, Type } from './type.ts'
export type { Err, Ok, Result } from './unions.ts'
export { date, dateTime, decimal, float, keyword, naiveDateTime, params, range, struct, time, uri } from './values.ts'
