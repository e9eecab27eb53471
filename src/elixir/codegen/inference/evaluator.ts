// An abstract interpreter: it runs a function on types instead of terms, and follows every branch and every call
// within the function's application. Whatever it does not understand is unknown.
import { moduleAlias } from '../../client/names.ts'
import { isScalar } from '../shape.ts'
import {
  arms,
  atomPairs,
  blockOf,
  type Clause,
  type Expression,
  expression,
  OTHER,
  parseFunctionClause,
  toClause,
} from './ast.ts'
import { callErlang, concatenate, correctSpecified } from './builtins.ts'
import { callChangeset, callRepo, demandCast, hasTag, isRepoFunction, transactionResult } from './ecto.ts'
import { demandSpecified, readOption } from './parameters.ts'
import { Matcher } from './patterns.ts'
import { distrustComputed } from './preloads.ts'
import { buildQuery } from './queries.ts'
import { built, CHANGESET, draftsIn } from './records.ts'
import { amendValue, deviationsIn } from './specified-structs.ts'
import { ArgumentUses } from './uses.ts'
import type { ValueTypes } from './value-types.ts'
import {
  atoms,
  BOOLEAN,
  integer,
  join,
  leaf,
  listOf,
  literalList,
  mapInOrder,
  NIL_VALUE,
  only,
  Path,
  structOf,
  tupleOf,
  UNKNOWN,
  type Value,
} from './values.ts'

/** Calls beyond these limits are not followed. */
const MAX_CALL_DEPTH = 8
const MAX_CLAUSES = 100
const MAX_STEPS = 5000

/** Applications whose functions never roll back a transaction. */
const PLAIN_LIBRARIES = new Set<string | undefined>(['decimal', 'ecto', 'elixir', 'logger', 'phoenix_pubsub'])

const WRITES = /^(delete|insert|insert_or_update|update)!?$/

const COMPARISONS = new Set(['==', '/=', '=:=', '=/='])

const isFunction = (value: Value): boolean => value.some((it) => it.kind === 'leaf' && isScalar(it.shape, 'fun'))

/**
 * Whether `subject.name` may call a function instead of reading a field. Elixir allows such a call without parentheses,
 * but a variable or a field of unknown type is then treated as a map.
 */
function mayCallModule({ isBare, args: [subject = OTHER] }: Expression, value: Value): boolean {
  const isData = isBare && (subject.form === 'variable' || subject.isBare)
  return value.some((it) => {
    if (it.kind === 'atom') return it.name !== 'nil'
    return it.kind === 'leaf' ? isScalar(it.shape, 'atom') : it.kind === 'unknown' && !isData
  })
}

/** The subject of clauses that have one pattern each. Each variant gets its own tuple, so that it is matched separately. */
const asSubject = (value: Value): Value => value.flatMap((it) => tupleOf([it]))

interface Outcome {
  readonly value: Value
  readonly path: Path
}

/** Continues after alternative branches. Those that raise contribute nothing. */
function converge(path: Path, outcomes: readonly Outcome[]): Value {
  const returning = outcomes.filter(({ value }) => value.length > 0)
  const { variables } = path
  path.merge(returning.map((it) => it.path))
  path.variables = variables
  return join(...returning.map((it) => it.value))
}

/** Evaluates one function once. */
export class Evaluator {
  readonly uses: ArgumentUses
  /** The application's own functions that were called, and have neither a spec nor an inferred result. */
  readonly untypedCallees = new Set<string>()
  /** The params that a changeset reads although they need not be fields. */
  readonly extraParams = new Set<string>()
  readonly #matcher: Matcher
  readonly #types: ValueTypes
  readonly #stack: { readonly module: string; readonly id: string }[] = []
  /** The schema that each argument is cast to. */
  readonly #casts = new Map<number, string | undefined>()
  /** The reasons with which the current transaction may have been rolled back. */
  #rollbacks: Value = []
  /** The reasons with which a callback may roll back, whenever it is called. They affect results, but not parameters. */
  #deferredRollbacks: Value = []
  /** Whether a changeset has a `prepare_changes` callback that may roll back. */
  #mayAbortWrites = false
  /** Whether `build_assoc` has returned a record of an unknown schema. */
  #hasBuiltUnknown = false
  /** Whether the code has built a query with a `select`, or a pair with a function. Either can be a preload. */
  #hasCustomSource = false
  #transactionDepth = 0
  #callbackDepth = 0
  #steps = 0

  constructor(types: ValueTypes, arity: number) {
    this.#types = types
    this.uses = new ArgumentUses(arity)
    this.#matcher = new Matcher(types, this.uses)
  }

  get #module(): string {
    return this.#stack.at(-1)?.module ?? ''
  }

  /** Evaluates the body of a function. Undefined if that is not possible. */
  async enter(module: string, id: string, args: readonly Value[], path: Path): Promise<Value | undefined> {
    const isRecursive = this.#stack.some((frame) => frame.module === module && frame.id === id)
    if (isRecursive || this.#stack.length >= MAX_CALL_DEPTH || this.#steps > MAX_STEPS) return undefined
    const clauses = (await this.#types.introspection.definitions(module)).get(id)
    if (clauses === undefined || clauses.length > MAX_CLAUSES) return undefined

    this.#stack.push({ module, id })
    const inner = new Path(path.args)
    const result = await this.#clauses(clauses.map(parseFunctionClause), tupleOf(...args), inner)
    this.#stack.pop()
    path.args = inner.args
    return result
  }

  async #evaluate(code: Expression | undefined, path: Path): Promise<Value> {
    if (code === undefined) return UNKNOWN
    this.#steps++
    const { form, name, args } = code
    const [first = OTHER, second = OTHER] = args
    switch (form) {
      case 'atom':
        return atoms(name)
      case 'integer':
        return integer(Number(name))
      case 'float':
      case 'string':
        return leaf(form)
      case 'variable':
        return this.uses.read(path.get(name))
      case '{}':
        this.#hasCustomSource ||= second.form === 'fn' || second.form === '&'
        return tupleOf(...(await this.#all(args, path)))
      case 'list':
        return await this.#list(args, path)
      case '%':
        return await this.#map(second.args, path, first.name)
      case '%{}':
        return await this.#map(args, path)
      case '<<>>':
        return await this.#binary(args, path)
      case '=':
        return (await this.#matcher.match(first, await this.#evaluate(second, path), path)).matched
      case '__block__':
        return await this.#block(args, path)
      case 'case':
        return await this.#case(first, arms(blockOf(code, 'do')), path)
      case 'cond':
        return await this.#cond(arms(blockOf(code, 'do')), path)
      case 'with':
        return await this.#with(code, path)
      case 'fn':
        return await this.#function(code, path)
      case 'local':
        return await this.#call(this.#module, name, args, path)
      case 'remote':
        return await this.#remote(code, path)
      default:
        this.#matcher.inspectVariables(code, path)
        this.#rollbacks = UNKNOWN
        if (form === '&') this.#deferredRollbacks = UNKNOWN
        return UNKNOWN
    }
  }

  #all(expressions: readonly Expression[], path: Path): Promise<Value[]> {
    return mapInOrder(expressions, (it) => this.#evaluate(it, path))
  }

  async #list(items: readonly Expression[], path: Path): Promise<Value> {
    const cons = items.at(-1)
    if (cons?.form !== '|') return literalList(await this.#all(items, path))
    const values = await this.#all([...items.slice(0, -1), ...cons.args], path)
    const tail = only('list', path.resolve(values.pop()))
    return tail === undefined ? UNKNOWN : listOf(join(...values, tail.item))
  }

  async #map(args: readonly Expression[], path: Path, struct?: string): Promise<Value> {
    const [updated, changes] = args[0]?.form === '|' ? args[0].args : []
    const bases = updated === undefined ? structOf(struct) : path.resolve(await this.#evaluate(updated, path))
    const pairs = atomPairs(changes?.args ?? args)
    if (pairs === undefined) return await this.#all(changes?.args ?? args, path).then(() => UNKNOWN)

    const entries = await mapInOrder(pairs, async ([key, value]) => [key, await this.#evaluate(value, path)] as const)
    const { __struct__: tag, ...fields } = Object.fromEntries(entries)
    const module = only('atom', tag)?.name
    if (tag !== undefined && module === undefined) return UNKNOWN
    this.#hasCustomSource ||= (module ?? struct) === 'Elixir.Ecto.Query.SelectExpr'
    return join(
      ...bases.map((it) =>
        it.kind === 'map' ? structOf(module ?? it.module, { ...it.fields, ...fields }, it.deviations) : UNKNOWN,
      ),
    )
  }

  /** Each segment is `value :: type`. */
  async #binary(segments: readonly Expression[], path: Path): Promise<Value> {
    const parts = await mapInOrder(segments, ({ args }) => this.#evaluate(args[0], path))
    const areWhole = segments.every(({ args }) => /^binary\b/.test(args[1]?.name ?? ''))
    return areWhole ? concatenate(path.resolve(parts.flat())) : UNKNOWN
  }

  async #block(steps: readonly Expression[], path: Path): Promise<Value> {
    let value = NIL_VALUE
    for (const step of steps) {
      // An ignored error may have aborted the transaction.
      if (hasTag(value, 'error')) this.#rollbacks = join(this.#rollbacks, atoms('rollback'))
      value = await this.#evaluate(step, path)
      if (value.length === 0) break
    }
    return value
  }

  /**
   * @param subject a tuple with one item for each pattern of a clause
   * @param variable holds the only item, so each clause narrows it
   */
  async #clauses(clauses: readonly Clause[], subject: Value, path: Path, variable?: string): Promise<Value> {
    const outcomes: Outcome[] = []
    let remaining = subject
    for (const { patterns, guards, body } of clauses) {
      const branch = path.fork()
      const { matched, rest } = await this.#matcher.match(expression('{}', patterns), remaining, branch, guards)
      remaining = rest
      if (matched.length === 0) continue
      if (variable)
        branch.variables.set(variable, join(...matched.map((it) => only('tuple', [it])?.items[0] ?? UNKNOWN)))
      outcomes.push({ value: await this.#evaluate(body, branch), path: branch })
    }
    return converge(path, outcomes)
  }

  async #case(subject: Expression, clauses: readonly Clause[], path: Path): Promise<Value> {
    const value =
      subject.form === 'variable' ? this.uses.test(path.get(subject.name)) : await this.#evaluate(subject, path)
    const holder = subject.form === '=' ? subject.args[0] : subject
    const variable = holder?.form === 'variable' && holder.name !== '_' ? holder.name : undefined
    return await this.#clauses(clauses, asSubject(value), path, variable)
  }

  async #cond(clauses: readonly Clause[], path: Path): Promise<Value> {
    const outcomes = await mapInOrder(clauses, async ({ patterns, body }) => {
      const branch = path.fork()
      return { value: await this.#block([...patterns, body], branch), path: branch }
    })
    return converge(path, outcomes)
  }

  /** Without `else`, a value that does not match is returned. */
  async #with(code: Expression, path: Path): Promise<Value> {
    const happy = path.fork()
    const mismatches: Outcome[] = []
    let isReachable = true
    for (const step of code.args.slice(0, -1)) {
      if (!isReachable) break
      const value = await this.#evaluate(step.form === '<-' ? step.args[1] : step, happy)
      isReachable = value.length > 0
      if (step.form !== '<-') continue

      const before = happy.fork()
      const { patterns, guards } = toClause(step.args.slice(0, 1), OTHER)
      const { matched, rest } = await this.#matcher.match(patterns[0] ?? OTHER, value, happy, guards)
      mismatches.push({ value: rest, path: before })
      isReachable = matched.length > 0
    }
    const success = { value: isReachable ? await this.#evaluate(blockOf(code, 'do'), happy) : [], path: happy }

    const failed = path.fork()
    const missed = converge(failed, mismatches)
    const handlers = blockOf(code, 'else')
    const value = handlers ? await this.#clauses(arms(handlers), asSubject(missed), failed) : missed
    return converge(path, [success, { value, path: failed }])
  }

  /** An anonymous function may never be called, so it demands nothing of the arguments. */
  #closure(code: Expression, path: Path, args = UNKNOWN): Promise<Value> {
    return this.#clauses(arms(code), args, path.fork())
  }

  async #function(code: Expression, path: Path): Promise<Value> {
    const outer = this.#rollbacks
    this.#rollbacks = []
    this.#callbackDepth++
    await this.#closure(code, path)
    this.#callbackDepth--
    this.#deferredRollbacks = join(this.#deferredRollbacks, this.#rollbacks)
    this.#rollbacks = join(outer, this.#rollbacks)
    return leaf('fun')
  }

  async #remote(code: Expression, path: Path): Promise<Value> {
    const { name } = code
    const [subject = OTHER, ...args] = code.args
    const value = path.resolve(await this.#evaluate(subject, path))
    if (subject.form === 'atom') return await this.#call(subject.name, name, args, path)
    if (args.length > 0) return await this.#evaluate(expression('other', args), path)
    if (this.#transactionDepth + this.#callbackDepth > 0 && mayCallModule(code, value))
      this.#deferredRollbacks = UNKNOWN
    return join(...(await mapInOrder(value, (variant) => this.#types.field(variant, name))))
  }

  async #call(module: string, name: string, code: readonly Expression[], path: Path): Promise<Value> {
    const [first = OTHER, second = OTHER] = code
    if (module === 'erlang' && (name === 'andalso' || name === 'orelse')) {
      await this.#evaluate(first, path)
      return join(atoms(String(name === 'orelse')), await this.#evaluate(second, path.fork()))
    }
    if (module === 'Elixir.Enum' && name === 'map' && second.form === 'fn') {
      const item = only('list', await this.#evaluate(first, path))?.item ?? UNKNOWN
      return listOf(await this.#closure(second, path, tupleOf(item)))
    }
    const isRepo = await this.#types.introspection.isRepo(module)
    if (isRepo && /^transact(ion)?$/.test(name) && code.length <= 2 && first.form === 'fn') {
      await this.#all(code.slice(1), path)
      return await this.#transaction(name, first, path)
    }

    // Passing a variable on is not a use of it. The callee decides.
    const args = await mapInOrder(code, (it) => (it.form === 'variable' ? path.get(it.name) : this.#evaluate(it, path)))
    if (args.some((arg) => arg.length === 0)) return []
    if (module === 'erlang' && COMPARISONS.has(name) && second.form === 'atom') {
      this.uses.test(args[0] ?? UNKNOWN, second.name)
      return BOOLEAN
    }
    const option = readOption(module, name, args, path, this.uses)
    if (option !== undefined) return option
    if (isRepo && isRepoFunction(name, args.length) && isRepoFunction(name, args.length - 1) && name !== 'aggregate')
      this.uses.option(args.at(-1))

    const known = isRepo ? await this.#repo(name, args, path) : await this.#library(module, name, args, path)
    if (known === undefined) return await this.#follow(module, `${name}/${args.length}`, args, path, isRepo)
    this.uses.read((module === CHANGESET && name === 'cast' ? args.toSpliced(1, 1) : args).flat())
    return known
  }

  async #transaction(name: string, closure: Expression, path: Path): Promise<Value> {
    const outer = this.#rollbacks
    this.#rollbacks = []
    const inner = path.fork()
    this.#transactionDepth++
    const returned = await this.#clauses(arms(closure), UNKNOWN, inner)
    this.#transactionDepth--
    // A rollback can skip the code that makes demands on the arguments.
    if (this.#rollbacks.length === 0) path.args = inner.args
    const result = transactionResult(name, returned, join(this.#rollbacks, this.#deferredRollbacks))
    this.#rollbacks = join(outer, atoms('rollback'))
    return result
  }

  async #repo(name: string, args: readonly Value[], path: Path): Promise<Value | undefined> {
    if (name === 'rollback' && args.length === 1) {
      this.#rollbacks = join(this.#rollbacks, args[0] ?? UNKNOWN)
      return []
    }

    const result = await callRepo(name, this.#hasCustomSource ? distrustComputed(name, args) : args, path, this.#types)
    if (result === undefined || !WRITES.test(name) || draftsIn(args[0], path) !== undefined) return result
    // A changeset of unknown origin can have `prepare_changes` callbacks.
    if (this.#transactionDepth > 0) this.#deferredRollbacks = UNKNOWN
    return this.#mayAbortWrites ? join(result, tupleOf(atoms('error'), UNKNOWN)) : result
  }

  async #library(module: string, name: string, args: readonly Value[], path: Path): Promise<Value | undefined> {
    if (!module.startsWith('Elixir.')) {
      if (name === 'apply') this.#rollbacks = UNKNOWN
      return callErlang(module, name, args)
    }
    if (module === 'Elixir.Ecto' && name === 'build_assoc') {
      const record = await built(args, path, this.#types.introspection)
      this.#hasBuiltUnknown ||= record === UNKNOWN
      return record
    }
    if (module !== CHANGESET) return name === '__schema__' ? UNKNOWN : buildQuery(module, name, args)

    const key = only('atom', args[1])?.name
    if (name === 'validate_acceptance' && key !== undefined) this.extraParams.add(key)
    if (name === 'prepare_changes')
      this.#mayAbortWrites ||= this.#deferredRollbacks.length > 0 || !isFunction(args[1] ?? UNKNOWN)
    if (name === 'cast') {
      const schema = await demandCast(this.#module, args, path, this.#types, this.#hasBuiltUnknown)
      const index = only('argument', args[1])?.index ?? -1
      // No one schema describes params that are cast to several.
      if (this.#casts.has(index) && this.#casts.get(index) !== schema) this.uses.inspected.add(index)
      this.#casts.set(index, schema)
    }
    return callChangeset(name, args, path)
  }

  /** Whether a transaction gives a library a function that was not evaluated, such as one passed in as an argument. */
  async #passesCallback(module: string, id: string, args: readonly Value[]): Promise<boolean> {
    const parameters = this.#transactionDepth > 0 ? await this.#types.parameters(module, id) : undefined
    return parameters?.some((type, i) => isFunction(type) && !isFunction(args[i] ?? UNKNOWN)) ?? false
  }

  async #follow(module: string, id: string, args: readonly Value[], path: Path, isRepo: boolean): Promise<Value> {
    const { introspection } = this.#types
    const application = await introspection.application(module)
    const isOwn = !isRepo && application === (await introspection.application(this.#module))
    const result = isOwn ? await this.enter(module, id, args, path) : undefined
    if (result === undefined) {
      this.uses.read(args.flat())
      if (!PLAIN_LIBRARIES.has(application)) this.#rollbacks = UNKNOWN
      else if (await this.#passesCallback(module, id, args)) this.#deferredRollbacks = UNKNOWN
    }

    demandSpecified(args, await this.#types.parameters(module, id), path)

    // A spec cannot say which schema a changeset or a query is for.
    if (result?.length && result.every((it) => it.kind === 'map' && it.module?.startsWith('Elixir.Ecto.')))
      return result
    const specified = await this.#types.specified(module, id)
    if (specified === undefined && only('unknown', result)) this.untypedCallees.add(`${moduleAlias(module)}.${id}`)
    const resolved = args.map((arg) => path.resolve(arg))
    if (specified === undefined) return result ?? UNKNOWN
    const amended = result ? amendValue(specified, await deviationsIn(result, path, this.#types), path) : specified
    return correctSpecified(module, id, resolved, amended)
  }
}
