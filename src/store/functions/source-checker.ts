// Load this module with `import()`. Most programs distribute no functions, and should not pay for the parsers.

import { types } from 'node:util'
import { type Expression, type ImportExpression, type Node, type Program, parse, parseExpressionAt } from 'acorn'
import { analyze } from 'eslint-scope'
import { type CheckedSource, replaceAt, SOURCE_PREFIX, SOURCE_SUFFIX } from './compile.ts'
import { FunctionError, hashSource, type SourceProblem, sourceError } from './definition.ts'
import { isNameHelper } from './name-helper.ts'

/** The restrictions that a node places on function sources. */
export interface SourceRules {
  /** The maximum source size in UTF-8 bytes. */
  readonly functionBytes: number
  /** The modules that functions can import. */
  readonly imports: ReadonlySet<string>
  /** The globals that functions can use besides {@link ALLOWED_GLOBALS}. */
  readonly globals: readonly string[]
}

/** The maximum number of problems per error, because computing each line number is slow. */
const MAX_PROBLEMS = 100

/**
 * Checks whether a function can be distributed: its source must be a single function expression that captures nothing
 * from the enclosing scope. This is not a sandbox. A function that passes can do anything the application can.
 */
export class SourceChecker {
  readonly #rules: SourceRules
  readonly #allowedGlobals: ReadonlySet<string>

  constructor(rules: SourceRules) {
    this.#rules = rules
    this.#allowedGlobals = new Set([...ALLOWED_GLOBALS, ...INJECTED_VARIABLES, ...rules.globals])
  }

  /**
   * Checks a function, or the source of a function expression.
   *
   * @throws FunctionError `ERR_FUNCTION_SOURCE` with all its problems
   */
  check(given: string | ((...args: never[]) => unknown), name?: string): CheckedSource {
    if (typeof given === 'string') this.#checkSize(given, name)
    const extracted = typeof given === 'string' ? extractExpressionSource(given) : extractFunctionSource(given)
    if ('problem' in extracted) throw sourceError(name, [extracted.problem], extracted.cause)

    const { source } = extracted
    this.#checkSize(source, name)

    if (typeof given === 'string') return this.#checkedSource(source, name)
    try {
      return this.#checkedSource(source, name)
    } catch (error) {
      const variables = error instanceof FunctionError ? error.problems.map(({ variable }) => variable) : []
      const helper = [...new Set(variables)].find((it) => it !== undefined && isNameHelper(given, it))
      if (helper === undefined) throw error
      return this.#checkedSource(renameHelper(source, helper), name)
    }
  }

  #checkedSource(source: string, name: string | undefined): CheckedSource {
    return { source, hash: hashSource(source), imports: this.#checkText(source, name) }
  }

  #checkSize(source: string, name: string | undefined): void {
    const maxBytes = this.#rules.functionBytes
    const position = { line: 1, column: 1 }
    // Every character takes at least one byte, so the length check can avoid counting the bytes of a huge source.
    if (source.length > maxBytes || Buffer.byteLength(source) > maxBytes) {
      throw sourceError(name, [
        { message: `its source is longer than ${maxBytes} bytes (limits.functionBytes)`, ...position },
      ])
    }
    if (!source.isWellFormed()) throw sourceError(name, [{ message: 'its source has a lone surrogate', ...position }])
  }

  #checkText(source: string, name: string | undefined): number[] {
    const problems: SourceProblem[] = []
    const report: Report = (position, message, variable) => {
      if (problems.length === MAX_PROBLEMS) return
      problems.push({
        message,
        ...lineAndColumn(source, position - SOURCE_PREFIX.length),
        ...(variable && { variable }),
      })
    }

    let imports: number[]
    try {
      const program = parse(SOURCE_PREFIX + source + SOURCE_SUFFIX, {
        ...WRAPPED_PARSER_OPTIONS,
        onComment: (_block, text, start) => checkComment(source, start, text, report),
      })
      const fn = onlyFunction(program)
      if (fn === undefined) {
        throw sourceError(name, [{ message: 'it is not one function expression', line: 1, column: 1 }])
      }
      if (fn.generator === true) report(fn.start, 'it is a generator, but a call must return one value')
      imports = this.#checkNodes(fn, report)
      this.#checkVariables(program, report)
    } catch (error) {
      if (error instanceof SyntaxError || error instanceof RangeError) {
        throw sourceError(name, [syntaxProblem(error, 1)], error)
      }
      throw error
    }

    if (problems.length > 0) throw sourceError(name, problems.sort(byPosition))
    return imports
  }

  /** Checks the use of `this`, and imports. Not recursive, so that deeply nested sources cannot overflow the stack. */
  #checkNodes(root: FunctionNode, report: Report): number[] {
    const imports: number[] = []
    const open: [node: Node, outer: boolean][] = [[root, true]]
    for (let next = open.pop(); next !== undefined; next = open.pop()) {
      const [node, outer] = next
      if (node.type === 'ThisExpression' && outer)
        report(node.start, 'it uses `this` from outside, which is not distributed')
      if (node.type === 'ImportExpression') {
        this.#checkImport(node as ImportExpression, report)
        imports.push(node.start - SOURCE_PREFIX.length)
      }
      for (const child of childNodes(node)) open.push([child, outer && !bindsThis(node, child, root)])
    }
    return imports.sort((a, b) => a - b)
  }

  #checkImport(node: ImportExpression, report: Report): void {
    const { source, options } = node
    if (source.type !== 'Literal' || typeof source.value !== 'string') {
      report(node.start, 'the argument of `import()` is not a string literal')
    } else if (!this.#rules.imports.has(source.value)) {
      report(node.start, `\`import()\` of ${JSON.stringify(source.value)}, which \`functions.imports\` does not allow`)
    }
    if (options != null) report(node.start, '`import()` with options')
  }

  /** Reports the free variables that the function is not allowed to use. */
  #checkVariables(program: Program, report: Report): void {
    for (const { name, start, isWritten } of freeVariables(program)) {
      if (isWritten || !this.#allowedGlobals.has(name)) report(start, describeCapture(name, isWritten), name)
    }
  }
}

/** Records a problem. `position` is an offset in the wrapped source. */
type Report = (position: number, message: string, variable?: string) => void

/** Renames a bundler's name helper to `__name`, which is one of the {@link INJECTED_VARIABLES}. */
function renameHelper(source: string, helper: string): string {
  const program = parse(SOURCE_PREFIX + source + SOURCE_SUFFIX, WRAPPED_PARSER_OPTIONS)
  const offsets = freeVariables(program).flatMap(({ name, start }) =>
    name === helper ? start - SOURCE_PREFIX.length : [],
  )
  return replaceAt(source, offsets, helper, '__name')
}

/** Returns the references to free variables, in source order. */
function freeVariables(program: Program): { name: string; start: number; isWritten: boolean }[] {
  const { globalScope } = analyze(program as never, {
    ecmaVersion: 2025 as never,
    sourceType: 'script',
    ignoreEval: true,
  })
  const references = (globalScope?.through ?? []).map((reference) => {
    const { name, start } = reference.identifier as unknown as Node & { name: string }
    return { name, start, isWritten: reference.isWrite() }
  })
  return references.sort((a, b) => a.start - b.start)
}

function byPosition(a: SourceProblem, b: SourceProblem): number {
  return a.line - b.line || a.column - b.column
}

/** Whether an AST node's child has its own `this` binding, as in non-arrow functions and class bodies. */
function bindsThis(node: Node, child: Node, root: Node): boolean {
  if (node.type === 'PropertyDefinition') return child === (node as Node & { value: Node | null }).value
  return node !== root && ['FunctionExpression', 'FunctionDeclaration', 'StaticBlock'].includes(node.type)
}

/**
 * Rejects HTML comments, which scripts and modules parse differently, and `//# sourceURL=`, which changes the file name
 * in stack traces.
 */
function checkComment(source: string, start: number, text: string, report: Report): void {
  const opening = source.slice(start - SOURCE_PREFIX.length).slice(0, 4)
  if (opening === '<!--' || opening.startsWith('-->')) report(start, 'an HTML comment')
  else if (/^[#@]\s*source(?:Mapping)?URL\b/.test(text)) report(start, 'a comment that changes the name of the source')
}

/**
 * The globals that functions may use. They exist in every supported Node.js version, including in worker threads, and
 * mean the same on all nodes. The list excludes `eval` and `Function`, which run unchecked code; `globalThis`, which
 * exposes every other global; and globals that depend on the process or module (`process`, `global`, `require`,
 * `module`).
 */
export const ALLOWED_GLOBALS: readonly string[] = Object.freeze([
  // ECMAScript
  ...['undefined', 'NaN', 'Infinity', 'isFinite', 'isNaN', 'parseFloat', 'parseInt'],
  ...['encodeURI', 'encodeURIComponent', 'decodeURI', 'decodeURIComponent', 'escape', 'unescape'],
  ...['Object', 'Array', 'String', 'Number', 'Boolean', 'BigInt', 'Symbol', 'Math', 'JSON', 'Date', 'RegExp', 'Intl'],
  ...['Map', 'Set', 'WeakMap', 'WeakSet', 'WeakRef', 'FinalizationRegistry', 'Promise', 'Proxy', 'Reflect'],
  ...['Error', 'AggregateError', 'EvalError', 'RangeError', 'ReferenceError', 'SyntaxError', 'TypeError', 'URIError'],
  ...['ArrayBuffer', 'SharedArrayBuffer', 'Atomics', 'DataView', 'Uint8Array', 'Uint8ClampedArray', 'Int8Array'],
  ...['Uint16Array', 'Int16Array', 'Uint32Array', 'Int32Array', 'BigUint64Array', 'BigInt64Array'],
  ...['Float32Array', 'Float64Array'],
  // Web platform and Node.js
  ...['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval', 'setImmediate', 'clearImmediate'],
  ...['queueMicrotask', 'structuredClone', 'AbortController', 'AbortSignal', 'Event', 'EventTarget', 'DOMException'],
  ...['URL', 'URLSearchParams', 'TextEncoder', 'TextDecoder', 'atob', 'btoa', 'Blob', 'Buffer', 'crypto'],
  ...['fetch', 'Headers', 'Request', 'Response', 'FormData', 'ReadableStream', 'WritableStream', 'TransformStream'],
  ...['console', 'performance'],
])

/** The variables that `compile` injects. Some TypeScript compilers insert calls to `__name` into functions. */
export const INJECTED_VARIABLES: readonly string[] = Object.freeze(['atom', 'tuple', '__name'])

/** A function's source, or the reason why it could not be extracted. */
type Extracted = { readonly source: string } | { readonly problem: SourceProblem; readonly cause?: unknown }

// Captured at module load, in case the application replaces it later.
const functionToString = Function.prototype.toString

const NATIVE_CODE_PATTERN = /\{\s*\[native code\]\s*\}\s*$/

/**
 * Returns the text of a function value as a function expression. Methods are converted to functions. The function's own
 * `toString` is not used, because it can return anything.
 */
function extractFunctionSource(fn: (...args: never[]) => unknown): Extracted {
  if (types.isProxy(fn)) return failure('it is a Proxy, which has no source')
  const text = functionToString.call(fn)
  if (NATIVE_CODE_PATTERN.test(text))
    return failure('it is bound or built in and has no source: wrap it in another function')
  const plain = extractExpressionSource(text)
  if ('source' in plain) return plain
  return extractMethodSource(text) ?? plain
}

/** Returns the text of the only function expression in a source, without parentheses and comments around it. */
function extractExpressionSource(text: string): Extracted {
  if (text.trim() === '') return failure('it is empty')
  let node: Expression
  try {
    node = parseExpressionAt(text, 0, { ...PARSER_OPTIONS, allowHashBang: false, preserveParens: true })
  } catch (error) {
    return { problem: syntaxProblem(error), cause: error }
  }

  const rest = text.slice(node.end)
  if (!isBlank(rest)) {
    const position = node.end + rest.length - rest.trimStart().length
    return failure('something follows the function', lineAndColumn(text, position))
  }

  while (node.type === 'ParenthesizedExpression') node = node.expression
  if (isFunctionNode(node)) return { source: text.slice(node.start, node.end) }
  const what = node.type === 'ClassExpression' ? 'it is a class' : 'it is not a function expression'
  return failure(`${what}: write \`(a, b) => …\` or \`function (a, b) { … }\``, lineAndColumn(text, node.start))
}

/** Whether a string contains only comments and semicolons. */
function isBlank(text: string): boolean {
  try {
    return parse(text, PARSER_OPTIONS).body.every(({ type }) => type === 'EmptyStatement')
  } catch {
    return false
  }
}

/**
 * Converts a method's source, `name(a) {}` or `async name(a) {}`, to a function expression. The function is anonymous,
 * because a method's name is not in scope in its body.
 */
function extractMethodSource(text: string): Extracted | undefined {
  const before = '({'
  let found: Node | undefined
  try {
    const { body } = parse(`${before}${text}\n})`, PARSER_OPTIONS)
    if (body.length !== 1 || body[0]?.type !== 'ExpressionStatement') return undefined
    found = body[0].expression
  } catch {
    return undefined
  }

  if (found.type !== 'ObjectExpression') return undefined
  const { properties } = found as Extract<Expression, { type: 'ObjectExpression' }>
  const [property] = properties
  if (properties.length !== 1 || property?.type !== 'Property') return undefined
  if (property.kind !== 'init') return failure('it is a getter or setter')
  if (!property.method || property.value.type !== 'FunctionExpression') return undefined

  const { async, generator, start, end } = property.value
  const head = `${async ? 'async ' : ''}function${generator ? '*' : ''}`
  return { source: head + text.slice(start - before.length, end - before.length) }
}

const PARSER_OPTIONS = { ecmaVersion: 'latest', sourceType: 'script' } as const

/** Parser options for a function wrapped in `SOURCE_PREFIX` and `SOURCE_SUFFIX`. eslint-scope needs the ranges. */
const WRAPPED_PARSER_OPTIONS = { ...PARSER_OPTIONS, ranges: true, allowReturnOutsideFunction: true } as const

/** Converts an acorn error to a problem. @param offset the number of lines that precede the function's source */
function syntaxProblem(error: unknown, offset = 0): SourceProblem {
  const { message, loc } = error as Error & { loc?: { line: number; column: number } }
  const deep = error instanceof RangeError || message.startsWith('Not enough stack space')
  if (deep) return { message: 'it is nested too deeply', line: 1, column: 1 }
  // Strip acorn's position suffix, whose column is 0-based.
  const reason = message.replace(/ \(\d+:\d+\)$/, '')
  return {
    message: `invalid syntax: ${reason}`,
    line: Math.max((loc?.line ?? 1) - offset, 1),
    column: (loc?.column ?? 0) + 1,
  }
}

function failure(message: string, position = { line: 1, column: 1 }): Extracted {
  return { problem: { message, ...position } }
}

const NEWLINE = /\r\n|[\n\r\u2028\u2029]/g

/** Converts an offset to a 1-based line and column. */
function lineAndColumn(text: string, position: number): { line: number; column: number } {
  let [line, start] = [1, 0]
  for (const { 0: newline, index } of text.matchAll(NEWLINE)) {
    if (index + newline.length > position) break
    line++
    start = index + newline.length
  }
  return { line, column: position - start + 1 }
}

type FunctionNode = Node & { readonly generator: boolean }

/** The function in a parsed `SOURCE_PREFIX + source + SOURCE_SUFFIX`. Undefined if there is anything else. */
function onlyFunction(program: Program): FunctionNode | undefined {
  const [directive, statement] = program.body
  if (program.body.length !== 2 || directive?.type !== 'ExpressionStatement') return undefined
  if (statement?.type !== 'ReturnStatement' || statement.argument == null) return undefined
  return isFunctionNode(statement.argument) ? (statement.argument as FunctionNode) : undefined
}

function isFunctionNode(node: Node): boolean {
  return node.type === 'FunctionExpression' || node.type === 'ArrowFunctionExpression'
}

/** The children of a node, in source order. Every object with a `type` is a node. */
function* childNodes(node: Node): Iterable<Node> {
  for (const value of Object.values(node) as unknown[]) {
    if (Array.isArray(value)) {
      for (const element of value) if (isNode(element)) yield element
    } else if (isNode(value)) yield value
  }
}

function isNode(value: unknown): value is Node {
  return typeof value === 'object' && value !== null && typeof (value as Partial<Node>).type === 'string'
}

/** Patterns for identifiers that build tools inject into functions, each with advice for the error message. */
const INJECTED_IDENTIFIERS: readonly (readonly [pattern: RegExp, advice: string])[] = [
  [
    /^__(?:vi|vite_ssr)_(?:import|dynamic_import)/,
    'an import of your module, renamed by Vite or Vitest; use `await import()` in a source text, or pass it as an argument',
  ],
  [/^cov_\w+$/, 'a counter of a coverage tool; use a tool that does not change sources, such as V8 coverage'],
  [
    /^__(?:async|await|yieldStar|forAwait|spread|obj|private|public|rest|pow|template|def|decorate|using|callDispose|asyncGenerator|awaiter|generator|values|read|assign|extends|toESM|toCommonJS|require|export)\w*$/,
    'a helper function of your compiler for old engines; set its target to es2022 or newer',
  ],
  [
    /^_(?:async_?to_?generator|ts_?generator|object_?(?:spread|without)|class_?(?:private|call_?check)|create_?class|define_?property|(?:sliced_?)?to_?(?:consumable_?)?array|(?:wrap|await)_?async)\w*$/i,
    'a helper function of your compiler for old engines; set its target to es2022 or newer',
  ],
  [
    /^__webpack_\w+$/,
    'an import, renamed by webpack; write `import(/* webpackIgnore: true */ …)`, or pass it as an argument',
  ],
  [/^(?:import_\w+|\w+_\d+|_\w+)$/, 'perhaps an import of your module, renamed by your compiler'],
]

const ADVICE: Readonly<Record<string, string>> = {
  arguments: 'take the parameters by name, or `...args`',
  eval: 'it would run code that was not checked',
  Function: 'it would run code that was not checked',
  globalThis: 'use a global by its own name',
  global: 'use a global by its own name',
  window: 'it does not exist in Node.js',
  document: 'it does not exist in Node.js',
  process: 'pass the parts that you need as arguments, or allow it in `functions.globals`',
  require: 'use `await import()` of a module that `functions.imports` allows',
  module: 'it belongs to the module around the function',
  exports: 'it belongs to the module around the function',
  __dirname: 'it belongs to the module around the function',
  __filename: 'it belongs to the module around the function',
  await: 'the function is not `async`',
}

/** Describes the problem with a captured variable. */
function describeCapture(name: string, written: boolean): string {
  if (written) return `it assigns to \`${name}\`, which is not its own: declare a variable in it`
  const known = Object.hasOwn(ADVICE, name) ? ADVICE[name] : undefined
  const advice = known ?? INJECTED_IDENTIFIERS.find(([pattern]) => pattern.test(name))?.[1] ?? 'pass it as an argument'
  return `it uses \`${name}\`, which is not its own: ${advice}`
}
