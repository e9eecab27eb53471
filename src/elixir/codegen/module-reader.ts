// Reads the functions of a module, and works out the ways in which each can be called.
import { TsunagiError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { Term } from '../../erlang/term/term.ts'
import { moduleAlias, moduleAtomText } from '../client/names.ts'
import type { ClauseForm } from './forms.ts'
import { defaultOf, nameFromPatterns, parameterName, splitHead } from './heads.ts'
import { amendResult, inferClauses } from './inference/infer.ts'
import { toValue, ValueTypes } from './inference/value-types.ts'
import { atoms, leaf, listOf, mapInOrder, mayOverlap, structOf, UNKNOWN, type Value } from './inference/values.ts'
import { type DocEntry, Introspection, type RemoteCall } from './introspection.ts'
import { readRedactedFields } from './schemas.ts'
import {
  type ClauseShapes,
  compareText,
  isScalar,
  type ModuleApi,
  type Parameter,
  type Shape,
  type Signature,
  TERM,
  unionMembers,
  usedVariables,
} from './shape.ts'
import { guardScope, isAny, keepVariables, TypeReader } from './type-reader.ts'

/** Macros, and functions that the compiler or a `use` generates, such as `__struct__` and `module_info`. */
const GENERATED_FUNCTION = /^(MACRO-|_|module_info$|behaviour_info$)/

const UNTYPED: ClauseShapes = { shapes: [], result: TERM }

/**
 * Reads modules, given as atom text, from a node.
 *
 * @param options `infer` says whether to infer types from the code
 * @throws TsunagiError `ERR_NOT_FOUND` if a module does not exist, or if its specs were stripped
 */
export async function readModules(
  call: RemoteCall,
  modules: readonly string[],
  options: { readonly infer: boolean },
): Promise<ModuleApi[]> {
  const introspection = new Introspection(call)
  const types = new ValueTypes(introspection, new TypeReader(introspection))
  return await mapInOrder([...new Set(modules)].sort(), (module) => readModule(module, types, options.infer))
}

async function readModule(module: string, types: ValueTypes, infer: boolean): Promise<ModuleApi> {
  const { introspection, reader } = types
  const exported = await introspection.exports(module)
  if (exported === undefined) throw new TsunagiError('ERR_NOT_FOUND', `the node has no module ${moduleAlias(module)}`)
  const specs = await introspection.specs(module)
  if (specs === undefined) {
    const cause = 'releases strip them, and modules that are defined in IEx or a script have none'
    const fix = 'use a development node, such as: iex --name my_app@127.0.0.1 -S mix'
    throw new TsunagiError('ERR_NOT_FOUND', `cannot read the specs of ${moduleAlias(module)}: ${cause}; ${fix}`)
  }
  const docs = await introspection.docs(module)

  // Default arguments generate functions with fewer parameters. They become signatures of the full function.
  const isShortened = (name: string, arity: number): boolean =>
    exported.some((full) => {
      const defaults = docs.functions.get(`${full.name}/${full.arity}`)?.defaults ?? 0
      return full.name === name && full.arity > arity && full.arity - defaults <= arity
    })

  const functions = new Map<string, Signature[]>()
  const unspecified: string[] = []
  const untypedCallees: string[] = []
  let lacksSpecs = false
  for (const { name, arity } of exported.sort((a, b) => compareText(a.name, b.name) || a.arity - b.arity)) {
    const id = `${name}/${arity}`
    const doc = docs.functions.get(id)
    const clauses = specs.get(id)
    if (GENERATED_FUNCTION.test(name) || doc?.isHidden) continue
    if (clauses === undefined && isShortened(name, arity)) continue

    const callees = new Set<string>()
    const inferred = async (defaults: readonly (string | undefined)[]) =>
      infer ? await inferClauses(types, module, name, defaults, callees) : [UNTYPED]
    const code = infer && clauses === undefined ? (await introspection.definitions(module)).get(id) : undefined
    const signatures = await readSignatures(clauses, arity, doc, reader, inferred, code)
    const amend = async (it: Signature) => ({ ...it, result: await amendResult(types, module, name, arity, it.result) })
    getOrAdd(functions, name, () => []).push(...(infer && clauses ? await mapInOrder(signatures, amend) : signatures))
    lacksSpecs ||= clauses === undefined
    if (clauses === undefined && signatures.every(({ result }) => isScalar(result, 'term'))) {
      unspecified.push(id)
      untypedCallees.push(...callees)
    }
  }

  const schemas: Shape[] = []
  if (lacksSpecs && module.startsWith('Elixir.')) {
    for (const nested of (await introspection.modules()).filter((it) => it.startsWith(`${module}.`)).sort()) {
      const schema = await reader.schema(nested)
      if (schema !== undefined) schemas.push(schema)
    }
  }
  const redacted = module.startsWith('Elixir.') ? await readRedactedFields(introspection, module) : new Map()
  return { module, doc: docs.text, functions, unspecified, untypedCallees, schemas, redacted }
}

async function readSignatures(
  specs: readonly ClauseForm[] | undefined,
  arity: number,
  doc: DocEntry | undefined,
  reader: TypeReader,
  infer: (defaults: readonly (string | undefined)[]) => Promise<ClauseShapes[]>,
  code: readonly Term[] = [],
): Promise<Signature[]> {
  const heads = splitHead(doc?.head ?? '')
  const defaults = Array.from({ length: arity }, (_, i) => defaultOf(heads[i]))
  const specified = specs && (await mapInOrder(specs, (spec) => readClause(spec, reader)))
  // A spec always wins, but only the code may know the schema that a `map()` is cast to.
  const needsCode = specified?.some(({ shapes }) => shapes.some(({ kind }) => kind === 'params')) ?? true
  const inferred = needsCode ? await infer(defaults) : []
  const clauses = specified ?? inferred

  return clauses.flatMap((clause, index) => {
    const { shapes, result } = clause
    const parameter = (i: number, isOptional: boolean): Parameter => {
      const written = parameterName(heads[i] ?? '', specs?.[index]?.parameters[i]) ?? `arg${i + 1}`
      const name = (/^arg\d*$/.test(written) && nameFromPatterns(code, i)) || written
      const shape = shapes[i] ?? TERM
      if (specs === undefined || shape.kind !== 'params') return { name, shape, isOptional }
      const [schema, cast] = [castSchema(name, result), inferred[0]?.shapes[i]]
      if (schema !== undefined) return { name, shape: { kind: 'params', items: [schema] }, isOptional }
      return { name, shape: cast?.kind === 'params' ? cast : shape, isOptional }
    }

    // A call that only lacks the full call's last argument makes that parameter optional. The others need overloads.
    const calls = callsOf(clause, clauses, defaults)
    const full = calls.pop() ?? []
    let required = arity
    while (calls.at(-1)?.length === required - 1 && !calls.at(-1)?.includes(required - 1)) {
      calls.pop()
      required--
    }
    return [...calls, full].map((positions) => ({
      arity,
      parameters: positions.map((i) => ({
        ...parameter(i, positions === full && i >= required),
        hasLeadingDefault: defaults[i] !== undefined && defaults.includes(undefined, i),
      })),
      result,
      doc: doc?.text,
      deprecation: doc?.deprecation,
      isInferred: specs === undefined && [...shapes, result].some((shape) => !isScalar(shape, 'term')),
    }))
  })
}

/** The value of a parameter's default. Only literals are recognized. */
function readDefault(source: string): Value {
  if (/^(nil|true|false|:\w+|[A-Z]\w*(\.[A-Z]\w*)*)$/.test(source)) return atoms(moduleAtomText(source))
  if (source === '__MODULE__') return leaf('atom')
  if (source === '%{}') return structOf(undefined)
  if (/^\[[^\]]*\]$/.test(source)) return listOf(UNKNOWN)
  if (/^"[^"]*"$/.test(source)) return leaf('string')
  return /^-?[\d_.]+$/.test(source) ? leaf('number') : UNKNOWN
}

function allows(shape: Shape, [given]: Value): boolean {
  if (given === undefined || given.kind === 'unknown') return true
  return unionMembers(shape).some((member) => {
    if (member.kind === 'opaque') return false
    if (['params', 'map', 'object', 'struct'].includes(member.kind)) return given.kind === 'map'
    return toValue(member).some((it) => mayOverlap(it, given))
  })
}

/**
 * The positions of the arguments in each call that a clause describes, from the shortest call to the full one. Elixir
 * fills in defaults from the right.
 *
 * @param defaults the source of each parameter's default
 */
function callsOf(
  clause: ClauseShapes,
  clauses: readonly ClauseShapes[],
  defaults: readonly (string | undefined)[],
): number[][] {
  const positions = [...defaults.keys()]
  const optional = positions.filter((i) => defaults[i] !== undefined)
  return [...optional.keys(), optional.length].flatMap((given) => {
    const omitted = optional.slice(given)
    const fits = ({ shapes }: ClauseShapes) =>
      omitted.every((i) => allows(shapes[i] ?? TERM, readDefault(defaults[i] ?? '')))
    // Specs often forget a default such as `nil`, and the call must remain possible.
    return fits(clause) || !clauses.some(fits) ? [positions.filter((i) => !omitted.includes(i))] : []
  })
}

/** A variable becomes a type parameter if it relates the result to an argument. Otherwise it means `term()`. */
async function readClause(clause: ClauseForm, types: TypeReader): Promise<ClauseShapes> {
  const scope = guardScope(new Map([...clause.guards].filter(([, form]) => !isAny(form))))
  const shapes = await mapInOrder(clause.parameters, (form) => types.read(form, scope))
  const result = await types.read(clause.result, scope)

  const shared = usedVariables(shapes).filter((name) => usedVariables([result]).includes(name))
  return { shapes: shapes.map((shape) => keepVariables(shape, shared)), result: keepVariables(result, shared) }
}

/** The alternatives of a type, looking through aliases. */
function outcomes(shape: Shape): readonly Shape[] {
  if (shape.kind === 'reference' && !shape.target.isSchema) return outcomes(shape.target.shape ?? TERM)
  return shape.kind === 'union' ? shape.items.flatMap(outcomes) : [shape]
}

/**
 * The schema that a `map()` parameter is cast to, going by Ecto's conventions: the function returns
 * `{:ok, schema} | {:error, changeset}`, or it returns the schema and calls the parameter `attrs` or `params`.
 */
function castSchema(parameter: string, result: Shape): Shape | undefined {
  const contents = (kind: 'ok' | 'error'): Shape[] =>
    outcomes(result).flatMap((shape) => (shape.kind === kind ? shape.items.flatMap(outcomes) : []))
  const returnsChangeset = contents('error').some((shape) => isScalar(shape, 'changeset'))
  if (!returnsChangeset && !/^(attrs|params)$/.test(parameter)) return undefined

  const [value, ...others] = returnsChangeset ? contents('ok') : outcomes(result)
  return value?.kind === 'reference' && others.length === 0 ? value : undefined
}
