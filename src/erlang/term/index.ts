export { type Atom, type AtomValue, atom, isAtom } from './atom.ts'
export { decode, type ExternalDecodeOptions } from './decode.ts'
export { type ExternalEncodeOptions, encode } from './encode.ts'
export { equal, mapGet, mapHas } from './equal.ts'
export { DecodeError, EncodeError, ParseError } from './errors.ts'
export { type Identifier, Pid, Port, Reference } from './identifiers.ts'
export { type ParseOptions, parse } from './parser.ts'
export type { PrintOptions, TermObject } from './printer.ts'
export {
  Bitstring,
  charlist,
  type DecodeOptions,
  type EncodeOptions,
  ExternalFun,
  Float,
  Fun,
  type FunFields,
  ImproperList,
  isTuple,
  NativeRecord,
  type OwnTermOptions,
  print,
  type Sendable,
  type Term,
  type TermOptions,
  Tuple,
  type TupleOf,
  tuple,
} from './term.ts'
