// biome-ignore lint/performance/noBarrelFile: this is the public `t` namespace.
export { date, dateTime, naiveDateTime, time } from './calendar.ts'
export { changeset } from './changeset.ts'
export { list, map, record, set, tuple } from './collections.ts'
export { decimal } from './decimal.ts'
export { exception } from './exception.ts'
export { keyword, object, required } from './objects.ts'
export { data, json, params } from './params.ts'
export {
  atom,
  bigInteger,
  binary,
  boolean,
  bytes,
  chardata,
  charlist,
  float,
  fun,
  integer,
  iodata,
  literal,
  number,
  opaque,
  pid,
  port,
  reference,
  string,
} from './scalars.ts'
export { optional, spec } from './spec.ts'
export { range, struct, unchecked } from './structs.ts'
export { term } from './type.ts'
export { error, lazy, nullable, ok, result, union } from './unions.ts'
export { uri } from './uri.ts'
