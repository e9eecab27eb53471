// Records what the encoding of a state or of a connection's data cannot: the identity of its objects. That tells whether a
// turn has changed anything, lets a rollback restore the very objects that the actor's fields refer to, and finds the
// objects that are in several places or have no prototype.
import { decodeValue, VALUE_TERMS } from '../../calls/protocol/wire.ts'
import { setProperty } from '../../erlang/term/decoder.ts'
import type { Term } from '../../erlang/term/index.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import {
  contentsOf,
  extraProperties,
  GETTER,
  hasContents,
  isMutable,
  type Kind,
  kindOf,
  setContents,
} from './object-contents.ts'

/** A property's name or, in a list, a `Map` or a `Set`, a position in its contents. */
export type Step = string | number

/**
 * Two paths from the root: the first place of an object, and another one. A single path marks an object without a
 * prototype. This is a stored format.
 */
export type Link = readonly [first: readonly Step[], other: readonly Step[]] | readonly [path: readonly Step[]]

/** An object, with its contents at one moment, and the first place in which it was found. */
export interface Part {
  readonly object: object
  readonly kind: Kind
  readonly contents: readonly unknown[]
  readonly parent: Part | undefined
  readonly step: Step
}

/** A property that would not be the same after a restart. */
export interface Unstorable {
  readonly path: string
  readonly reason: 'getter' | 'extra'
}

/** The objects of a value at one moment. A graph never changes. */
export class ObjectGraph {
  readonly root: unknown
  /** Each object once, outer ones first. */
  readonly parts: readonly Part[]
  /** Undefined instead of empty. */
  readonly links: readonly Link[] | undefined
  /** The first such property, if there is one. */
  readonly unstorable: Unstorable | undefined

  constructor(root: unknown, parts: readonly Part[], links: readonly Link[] | undefined, unstorable?: Unstorable) {
    this.root = root
    this.parts = parts
    this.links = links
    this.unstorable = unstorable
  }

  /** The parts that only a codec can see into. */
  get instances(): Part[] {
    return this.parts.filter(({ kind }) => kind === 'instance')
  }

  /**
   * @param skipped objects that are left out, with everything that only they lead to
   * @param earlier the parts of an earlier graph, because comparing an object costs less than reading its contents again
   */
  static of(
    root: unknown,
    types: TypeRegistry | undefined,
    skipped?: ReadonlySet<object>,
    earlier: readonly Part[] = [],
  ): ObjectGraph {
    const known = new Map<object, Part>()
    for (const part of earlier) known.set(part.object, part)
    const found = new Map<object, Part>()
    let links: Link[] | undefined
    let unstorable: Unstorable | undefined

    const visit = (object: unknown, parent: Part | undefined, step: Step): void => {
      if (object === GETTER) unstorable ??= { path: `${describePath(parent as Part)}.${step}`, reason: 'getter' }
      if (!isMutable(object) || skipped?.has(object)) return
      const first = found.get(object)
      if (first === undefined) {
        const before = known.get(object)
        const kind = before?.kind ?? kindOf(object)
        const isSame = before !== undefined && !hasChanged(before, types)
        const part = {
          object,
          kind,
          contents: isSame ? before.contents : contentsOf(object, kind, types),
          parent,
          step,
        }
        found.set(object, part)
        if (kind === 'object' && Object.getPrototypeOf(object) === null) {
          links ??= []
          links.push([pathOf(part)])
        }
        const extra = isSame ? undefined : extraProperties(object, kind)[0]
        if (extra !== undefined) unstorable ??= { path: `${describePath(part)}.${extra}`, reason: 'extra' }
      } else if (!Object.isFrozen(object)) {
        // A frozen constant is not linked, because its copies can be edited after a restart.
        links ??= []
        links.push([pathOf(first), [...pathOf(parent as Part), step]])
      }
    }

    visit(root, undefined, '')
    for (const part of found.values()) {
      const { contents, kind } = part
      if (kind === 'object')
        for (let i = 1; i < contents.length; i += 2) visit(contents[i], part, contents[i - 1] as Step)
      else for (let i = 0; i < contents.length; i++) visit(contents[i], part, i)
    }
    return new ObjectGraph(root, [...found.values()], links, unstorable)
  }

  /** Returns the graph that `root` has now, which is this one if nothing has changed. */
  update(root: unknown, types: TypeRegistry | undefined): ObjectGraph {
    if (!Object.is(root, this.root)) return ObjectGraph.of(root, types, undefined, this.parts)

    let parts: Part[] | undefined
    for (let i = 0; i < this.parts.length; i++) {
      const part = this.parts[i] as Part
      if (!hasChanged(part, types)) continue
      const contents = contentsOf(part.object, part.kind, types)
      if (!hasSameShape(part, contents) || extraProperties(part.object, part.kind).length > 0) {
        return ObjectGraph.of(root, types, undefined, this.parts)
      }
      parts ??= this.parts.slice()
      parts[i] = { ...part, contents }
    }
    return parts === undefined ? this : new ObjectGraph(root, parts, this.links, this.unstorable)
  }

  /**
   * Gives each object its recorded contents again, and returns the root. An instance of a class cannot be changed from
   * the outside, so a new one takes its places if it has changed.
   *
   * @throws TypeError if an object has been frozen since
   */
  restore(types: TypeRegistry | undefined): unknown {
    const changed = new Set(this.parts.filter((part) => hasChanged(part, types)))
    const substitutes = new Map<unknown, unknown>()
    for (const { object, kind, contents } of changed) {
      if (kind !== 'instance') continue
      substitutes.set(object, decodeValue(Buffer.from(contents[0] as string, 'latin1'), VALUE_TERMS, types))
    }

    const substitute = (value: unknown): unknown => substitutes.get(value) ?? value
    for (const part of substitutes.size === 0 ? changed : this.parts) {
      const { object, kind, contents } = part
      if (kind === 'instance' || !(changed.has(part) || contents.some((it) => substitutes.has(it)))) continue
      setContents(object, kind, contents.map(substitute))
      for (const name of extraProperties(object, kind)) delete (object as Record<string, unknown>)[name]
    }
    return substitute(this.root)
  }
}

export function hasChanged({ object, kind, contents }: Part, types: TypeRegistry | undefined): boolean {
  return !hasContents(object, kind, contents, types)
}

/** Whether only primitive values have changed, so that every object is still in its place. */
function hasSameShape({ kind, contents: before }: Part, after: readonly unknown[]): boolean {
  const isPrimitive = (value: unknown): boolean => !isMutable(value) && value !== GETTER
  if (before.every(isPrimitive) && after.every(isPrimitive)) return true

  const isKey = (index: number): boolean => kind === 'object' && index % 2 === 0
  return (
    before.length === after.length &&
    after.every((value, i) => value === before[i] || (!isKey(i) && isPrimitive(value) && isPrimitive(before[i])))
  )
}

export function pathOf(part: Part): Step[] {
  const steps: Step[] = []
  for (let at = part; at.parent !== undefined; at = at.parent) steps.push(at.step)
  return steps.reverse()
}

/** Returns a path such as `.players[3]`. */
export function describePath({ parent, step }: Part): string {
  if (parent === undefined) return ''
  return describePath(parent) + (parent.kind === 'object' ? `.${step}` : `[${parent.kind === 'list' ? step : '…'}]`)
}

/** Restores what a value has lost by being encoded and decoded. A link that does not fit the value is ignored. */
export function applyLinks(root: unknown, links: readonly Link[]): void {
  // A `Map` or a `Set` is refilled only once, however many of its members are linked.
  const collections = new Map<object, unknown[]>()
  const slotsOf = (value: unknown): Record<Step, Term> | undefined => {
    if (!isMutable(value)) return undefined
    const kind = kindOf(value)
    if (kind === 'object' || kind === 'list') return value as Record<Step, Term>
    if (kind !== 'map' && kind !== 'set') return undefined
    if (!collections.has(value)) collections.set(value, contentsOf(value, kind, undefined))
    return collections.get(value) as unknown as Record<Step, Term>
  }
  const follow = (path: readonly Step[]): unknown =>
    path.reduce((value: unknown, step) => {
      const slots = slotsOf(value)
      return slots !== undefined && Object.hasOwn(slots, step) ? slots[step] : undefined
    }, root)

  for (const [first, other] of links) {
    const object = follow(first)
    if (other === undefined) {
      if (isPlainObject(object)) Object.setPrototypeOf(object, null)
    } else if (isMutable(object) && isMutable(follow(other))) {
      setProperty(slotsOf(follow(other.slice(0, -1))) as Record<Step, Term>, String(other.at(-1)), object as Term)
    }
  }
  for (const [collection, contents] of collections) setContents(collection, kindOf(collection), contents)
}
