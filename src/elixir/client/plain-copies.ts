// A copy of a struct reaches Elixir as that struct. Version 0.6.0 sent a plain map instead, so programs may use a copy as
// the attrs of a changeset or as JSON data, where a struct would raise. A copy that is evidently such data stays a map.
import { warnOnce } from '../../base/options.ts'
import { definedEntries } from './collections.ts'
import { keyFor, moduleAlias, propertyNames } from './names.ts'
import { moduleOf } from './origin.ts'
import { copiedOutlines } from './outline.ts'

function hasLostId(copy: { readonly id?: unknown }): boolean {
  const outline = copy.id === undefined ? copiedOutlines(copy)?.get('id') : undefined
  return outline !== undefined && outline !== 'redacted'
}

function hasGainedKey(copy: object): boolean {
  const outlines = copiedOutlines(copy)
  if (outlines === undefined) return false
  const names = propertyNames([...outlines.keys()])
  return definedEntries(copy).some(([name]) => !outlines.has(keyFor(name, names)))
}

/** A function that matches on the struct does not recognize the map, so the program must know. */
export function warnOfPlainCopy(copy: object, reason: string): void {
  warnOnce(
    `a copy of a %${moduleAlias(moduleOf(copy) ?? '')}{} ${reason}, so it was sent as a map. If you want that, use params()`,
    'TSUNAGI_TYPE_MISMATCH',
  )
}

/** Whether a value is sent as a struct in a place whose type does not name one. */
export function isSentAsStruct(value: unknown, place: 'params' | 'untyped'): boolean {
  if (moduleOf(value) === undefined) return false

  const copy = value as object
  if (hasLostId(copy)) warnOfPlainCopy(copy, 'has no id')
  else if (place === 'params' && hasGainedKey(copy)) warnOfPlainCopy(copy, 'has an extra key')
  else return true
  return false
}
