import type { TypeParameterDeclaration } from 'typescript/unstable/ast'
import {
  type Checker,
  type Signature,
  SignatureKind,
  SymbolFlags,
  type Type,
  TypeFlags,
  type Symbol as TypeSymbol,
} from 'typescript/unstable/sync'

/** Whether applications receive values of a type from the package, or pass them to it. */
type Way = 'got' | 'given'

/**
 * Finds the changes that would stop code written against one set of types from compiling against another. An output
 * type may gain members, an input type may gain optional members, and neither may lose any.
 */
export class Compatibility {
  readonly #met = new Set<string>()
  readonly #checker: Checker
  readonly #made: ReadonlySet<string>
  readonly #internal: ReadonlySet<string>
  readonly #found = new Map<string, ReadonlySet<string>>()

  /**
   * `made`: opaque types, whose values applications only receive and pass back. `internal`: types that are reachable
   * but not part of the public API.
   */
  constructor(checker: Checker, made: readonly string[], internal: readonly string[]) {
    this.#checker = checker
    this.#made = new Set(made)
    this.#internal = new Set(internal)
  }

  /** Checks a module's exports: first its values, then the types that no value refers to. */
  ofModules(then: TypeSymbol, now: TypeSymbol, name: string): string[] {
    const [a, b] = [then, now].map((it) => this.#checker.getTypeOfSymbol(it) as Type) as [Type, Type]
    const found = [...this.problems(a, b, 'got', name)]
    const exported = new Map(this.#checker.getExportsOfModule(now).map((it) => [it.name, it]))
    for (const symbol of this.#checker.getExportsOfModule(then)) {
      const other = exported.get(symbol.name)
      if (other === undefined) found.push(`${name}.${symbol.name}: is gone`)
      else if (!this.#met.has(symbol.name)) {
        const [a, b] = [symbol, other].map((it) => this.#checker.getDeclaredTypeOfSymbol(this.#resolved(it))) as [
          Type,
          Type,
        ]
        const [got, given] = (['got', 'given'] as const).map((way) => [...this.problems(a, b, way, symbol.name)]) as [
          string[],
          string[],
        ]
        // The type could be used as an input or as an output.
        if (given.length > 0) found.push(...got)
      }
    }
    return [...new Set(found)]
  }

  /** Returns the incompatibilities, each with its type and member. */
  problems(then: Type, now: Type, way: Way, where: string): ReadonlySet<string> {
    const key = `${then.id} ${now.id} ${way}`
    let found = this.#found.get(key)
    if (found === undefined) {
      // Types can be recursive.
      this.#found.set(key, new Set())
      found = new Set(this.#compare(then, now, way, where))
      this.#found.set(key, found)
    }
    return found
  }

  *#compare(then: Type, now: Type, way: Way, where: string): Iterable<string> {
    // Released code passes no argument for a new type parameter.
    const isGeneric = partsOf(then).some((it) => it.isTypeParameter())
    const fallback = isGeneric ? undefined : this.#defaultOf(now)
    if (fallback !== undefined) return yield* this.problems(then, fallback, way, where)

    const changed = `${where}: was ${this.#checker.typeToString(then)}, is ${this.#checker.typeToString(now)}`
    if (then.isUnionType() || now.isUnionType()) {
      // Each member of the provided union must match a member of the expected union.
      const current = partsOf(now).flatMap((it) => partsOf((isGeneric ? undefined : this.#defaultOf(it)) ?? it))
      const [parts, others] = way === 'got' ? [current, partsOf(then)] : [partsOf(then), current]
      for (const part of parts) {
        const tried = others.map((other) =>
          way === 'got' ? this.problems(other, part, way, where) : this.problems(part, other, way, where),
        )
        if (tried.some(({ size }) => size === 0)) continue
        const kind = this.#kindOf(part)
        const alike = others.findIndex((other) => isStructured(other) && this.#kindOf(other) === kind)
        // New error codes and event kinds are allowed.
        const isNewKind =
          kind !== undefined && alike === -1 && others.some((other) => this.#kindOf(other) !== undefined)
        if (way === 'given' || !isNewKind) yield* tried[alike] ?? [changed]
      }
    } else if (way === 'got' && now.isIntersectionType() && !then.isIntersectionType() && !isOurs(then)) {
      // An intersection can be used wherever one of its members can.
      if (now.getTypes().every((part) => this.problems(then, part, way, where).size > 0)) yield changed
    } else if (!isStructured(then) || !isStructured(now)) {
      const [from, to] = way === 'got' ? [now, then] : [then, now]
      const same = this.#checker.typeToString(then) === this.#checker.typeToString(now)
      if (!same && !this.#checker.isTypeAssignableTo(from, to)) yield changed
    } else if (!isOurs(then)) {
      const [old, current] = [this.#argumentsOf(then), this.#argumentsOf(now)]
      if (then.getSymbol()?.name !== now.getSymbol()?.name || old.length !== current.length) yield changed
      else for (const [i, it] of old.entries()) yield* this.problems(it, current[i] as Type, way, where)
    } else {
      const name = nameOf(then) ?? where
      this.#met.add(name)
      if (this.#internal.has(name)) return
      // Applications that get options from `loadConfig` only pass them on.
      if (way === 'got' && name.endsWith('Options')) return yield* this.problems(then, now, 'given', where)
      const isClass = ((then.getSymbol()?.flags ?? 0) & SymbolFlags.Class) !== 0
      if (way === 'given' && (isClass || this.#made.has(name))) return
      yield* this.#compareMembers(then, now, way, name)
      for (const kind of [SignatureKind.Call, SignatureKind.Construct]) {
        if (kind === SignatureKind.Construct && this.#made.has(name)) continue
        const signatures = this.#checker.getSignaturesOfType(now, kind)
        for (const signature of this.#checker.getSignaturesOfType(then, kind)) {
          const tried = signatures.map((it) => [...this.#compareSignatures(signature, it, way, name)])
          yield* tried.sort((a, b) => a.length - b.length)[0] ?? [changed]
        }
      }
    }
  }

  *#compareMembers(then: Type, now: Type, way: Way, name: string): Iterable<string> {
    const current = new Map(this.#membersOf(now))
    const old = new Map(this.#membersOf(then))
    for (const [member, symbol] of old) {
      const where = `${name}.${member}`
      const other = current.get(member)
      if (other === undefined) yield `${where}: is gone`
      else {
        if (way === 'got' && isOptional(other) && !isOptional(symbol)) yield `${where}: may be missing`
        if (way === 'given' && !isOptional(other) && isOptional(symbol)) yield `${where}: is required`
        const [a, b] = this.#checker.getTypeOfSymbol([symbol, other])
        if (a !== undefined && b !== undefined) yield* this.problems(a, b, way, where)
      }
    }
    if (way === 'got') return
    for (const [member, symbol] of current) {
      if (!old.has(member) && !isOptional(symbol)) yield `${name}.${member}: is new and required`
    }
  }

  *#compareSignatures(then: Signature, now: Signature, way: Way, name: string): Iterable<string> {
    const count = Math.max(then.parameters.length, now.parameters.length)
    for (let i = 0; i < count; i++) {
      const where = `${name}(${i})`
      const [a, b] = [then, now].map((it) =>
        i < it.parameters.length ? this.#checker.getParameterType(it, i) : undefined,
      )
      if (a !== undefined && b !== undefined) yield* this.problems(a, b, way === 'got' ? 'given' : 'got', where)
      // An extra argument is an error in a call, but not in a callback.
      else if (way === 'got' ? b === undefined : a === undefined) {
        if (way === 'got') yield `${where}: is gone`
      } else if (!this.#checker.isTypeAssignableTo(this.#checker.getUndefinedType(), (a ?? b) as Type)) {
        yield `${where}: ${way === 'got' ? 'is new and required' : 'is gone'}`
      }
    }
    const [a, b] = [then, now].map((it) => this.#checker.getReturnTypeOfSignature(it))
    if (a !== undefined && b !== undefined) yield* this.problems(a, b, way, `${name}()`)
  }

  #defaultOf(type: Type): Type | undefined {
    if (!type.isTypeParameter()) return undefined
    const declaration = type.getSymbol()?.declarations[0]?.resolve() as TypeParameterDeclaration | undefined
    return declaration?.defaultType && this.#checker.getTypeFromTypeNode(declaration.defaultType)
  }

  #resolved(symbol: TypeSymbol): TypeSymbol {
    return (symbol.flags & SymbolFlags.Alias) === 0 ? symbol : this.#checker.getAliasedSymbol(symbol)
  }

  #membersOf(type: Type): [string, TypeSymbol][] {
    const members = this.#checker.getPropertiesOfType(type)
    return members.filter(({ name }) => !name.includes('#')).map((it) => [it.name.replace(/@\d+$/, ''), it])
  }

  /** Returns what distinguishes the members of a union: their text, their `type` or `kind` field, or their name. */
  #kindOf(type: Type): string | undefined {
    if (type.isStringLiteralType()) return type.value
    if (!isStructured(type)) return undefined
    const member = this.#membersOf(type).find(([name]) => name === 'type' || name === 'kind')?.[1]
    const kind = member && this.#checker.getTypeOfSymbol(member)
    return kind?.isStringLiteralType() ? kind.value : nameOf(type)
  }

  #argumentsOf(type: Type): readonly Type[] {
    return type.isTypeReference() ? this.#checker.getTypeArguments(type) : []
  }
}

const partsOf = (type: Type): readonly Type[] => (type.isUnionType() ? (type.getTypes() ?? []) : [type])
const nameOf = (type: Type): string | undefined =>
  [type.getAliasSymbol()?.name, type.getSymbol()?.name].find((name) => name !== undefined && !name.startsWith('__'))
const isStructured = (type: Type): boolean => (type.flags & (TypeFlags.Object | TypeFlags.Intersection)) !== 0
const isOptional = (symbol: TypeSymbol): boolean => (symbol.flags & SymbolFlags.Optional) !== 0
/** Whether a type is declared by the package, not by Node.js or the language. An alias of `Pick<…>` is. */
const isOurs = (type: Type): boolean =>
  (type.getAliasSymbol() ?? type.getSymbol())?.declarations.every(({ path }) => !path.includes('/node_modules/')) ??
  true
