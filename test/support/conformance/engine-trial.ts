// What the conformance suites for store and pub/sub engines share.
import { deepStrictEqual, ok } from 'node:assert/strict'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'

/** An engine and the test fixture that its author provides for it. */
export interface EngineUnderTest<Engine> {
  readonly engine: Engine
  /** At least three nodes, all of which can reach each other through the engine. */
  readonly nodes: readonly TsunagiNode[]
  /** Tears down the fixture, including its nodes. */
  readonly close: () => Promise<void> | void
}

/** The nodes and the engine of a check. */
export abstract class EngineTrial<Engine> {
  readonly subject: EngineUnderTest<Engine>

  constructor(subject: EngineUnderTest<Engine>) {
    ok(subject.nodes.length >= 3, 'the fixture has fewer than three nodes')
    this.subject = subject
  }

  node(index: number): TsunagiNode {
    return this.subject.nodes[index] as TsunagiNode
  }

  name(index: number): string {
    return this.node(index).name
  }
}

/** A value that cannot be encoded as a term, because of the function at `.list[1]`. */
export const NOT_A_TERM = { list: [1, () => {}] } as unknown as Term

/** One term of each kind that every engine must support. */
export const TERMS: readonly Term[] = [
  undefined,
  null,
  false,
  0,
  -1.5,
  2 ** 40,
  2n ** 80n,
  '',
  'grüße',
  [],
  {},
  atom('ok'),
  tuple(),
  tuple(atom('a'), [1, [2]]),
  { a: { b: [null, undefined] } },
  new Uint8Array(),
  new Uint8Array([104, 105]),
  new Uint8Array([255]),
  new Map<Term, Term>([[1, 'one']]),
]

/** Asserts that a term arrived unchanged. */
export function assertSameTerm(actual: Term, expected: Term): void {
  // An empty binary decodes as an empty string, unless the engine marks it as bytes.
  if (expected instanceof Uint8Array && expected.length === 0 && actual === '') return
  deepStrictEqual(plain(actual), plain(expected))
}

/** Strips details that terms do not preserve: the classes of byte arrays and maps, and object prototypes. */
function plain(term: Term): unknown {
  if (term instanceof Uint8Array || term instanceof Map) return [...term]
  const isPlain = typeof term === 'object' && term !== null && Object.getPrototypeOf(term) === null
  return isPlain ? { ...term } : term
}
