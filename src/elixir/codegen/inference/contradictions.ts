// Finds specs that leave out something that their function returns. Inference overestimates, so only the outermost form
// of a result is compared, and only where the code spells it out.
import { moduleAlias } from '../../client/names.ts'
import { inferResult } from './infer.ts'
import type { ValueTypes } from './value-types.ts'
import { join, mayOverlap, only, type Value, type Variant } from './values.ts'

const tagOf = (variant: Variant): string | undefined =>
  variant.kind === 'tuple' ? only('atom', variant.items[0])?.name : undefined

function allows(specified: Value, variant: Variant): boolean {
  const tag = tagOf(variant)
  return specified.some((it) => {
    // Conversions blur these: a spec's iodata or `Calendar.date()` stands for several kinds of term.
    if (it.kind === 'leaf' && variant.kind !== 'atom' && variant.kind !== 'tuple') return true
    return mayOverlap(it, variant) && (tag === undefined || (tagOf(it) ?? tag) === tag)
  })
}

function describe(variant: Variant): string | undefined {
  if (variant.kind === 'atom')
    return ['nil', 'true', 'false'].includes(variant.name) ? variant.name : moduleAlias(variant.name)
  if (variant.kind === 'list') return 'a list'
  if (variant.kind === 'map') return variant.module === undefined ? 'a map' : `%${moduleAlias(variant.module)}{}`
  const tag = tagOf(variant)
  return variant.kind === 'tuple' && tag !== undefined
    ? `{:${tag}${', _'.repeat(variant.items.length - 1)}}`
    : undefined
}

/** One sentence for each exported function of a module whose code contradicts its spec. */
export async function findContradictions(types: ValueTypes, module: string): Promise<string[]> {
  const found: string[] = []
  for (const { name, arity } of (await types.introspection.exports(module)) ?? []) {
    const id = `${name}/${arity}`
    if (!(await types.introspection.specs(module))?.has(id)) continue
    const [specified = [], parameters] = [await types.specified(module, id), await types.parameters(module, id)]
    const inferred = await inferResult(types, module, name, parameters ?? [])

    // Inference takes any field of a struct for nullable, so nil counts only alongside a struct, as from `Repo.get/2`.
    const isLookup = inferred.every((it) => it.kind === 'atom' || it.kind === 'map')
    const certain = inferred.filter((it) => isLookup || it.kind !== 'atom' || it.name !== 'nil')
    const missing = new Set(join(certain).flatMap((it) => (allows(specified, it) ? [] : (describe(it) ?? []))))
    if (specified.length > 0 && missing.size > 0)
      found.push(`${moduleAlias(module)}.${id} can return ${[...missing].join(' or ')}`)
  }
  return found.sort()
}
