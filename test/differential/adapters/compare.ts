// Runs the same random operations on Redis and on Tsunagi, and compares every result and the final state.
import fc from 'fast-check'
import { expect } from 'vitest'
import { seed } from '../../support/seed.ts'

/** The minimum number of operations per test. */
const OPERATIONS = Number(process.env.TSUNAGI_DIFFERENTIAL_OPS ?? 1500)
const RUNS_PER_BATCH = 10
const MAX_COMMANDS = 40

export const TEST_OPTIONS = { timeout: 120_000 + 20 * OPERATIONS }

export interface Operation<Client> {
  readonly label: string
  run(client: Client): unknown
}

/** Redis or Tsunagi, as the processes of an application see it. */
export interface Side<Client> {
  /** One client for each process. */
  readonly clients: readonly Client[]
  /** Waits for the effects of operations that return before they have been applied everywhere. */
  settle?(client: Client): Promise<unknown>
  finalState(): Promise<unknown>
}

interface Comparison<Config, Client> {
  readonly config: fc.Arbitrary<Config>
  readonly operations: fc.Arbitrary<Operation<Client>>
  /** The operations that one process may start without awaiting the previous one. */
  readonly pipelined?: fc.Arbitrary<Operation<Client>>
  /** Returns both sides, without data. */
  open(config: Config): Promise<{ redis: Side<Client>; tsunagi: Side<Client> }>
}

/** Operations that one process starts together. `hop` selects the process, relative to the previous step's. */
interface Step<Client> {
  readonly hop: number
  readonly operations: readonly Operation<Client>[]
}

/** Returns a function that defines an operation by its name, the arbitraries of its arguments, and what it does. */
export function operationsOn<Client>() {
  return <Args extends unknown[]>(
    name: string,
    args: { [I in keyof Args]: fc.Arbitrary<Args[I]> },
    run: (client: Client, ...args: Args) => unknown,
  ): fc.Arbitrary<Operation<Client>> =>
    fc.tuple<Args>(...args).map((values) => ({
      get label() {
        return `${name}(${values.map((value) => fc.stringify(value).slice(0, 80)).join(', ')})`
      },
      run: (client) => run(client, ...values),
    }))
}

/** Mostly the usual values, and sometimes the odd ones that real programs pass in spite of the declared type. */
export function mostly<T>(usual: readonly T[], odd: readonly unknown[]): fc.Arbitrary<T> {
  return fc.oneof({ weight: 3, arbitrary: fc.constantFrom(...usual) }, fc.constantFrom(...(odd as T[])))
}

/** Fails with a shrunk sequence of operations if the two sides differ. */
export async function compareWithRedis<Config, Client>(comparison: Comparison<Config, Client>): Promise<void> {
  const { config, operations, pipelined, open } = comparison
  let completed = 0

  const single = operations.map((operation) => [operation])
  const pipeline = pipelined && fc.array(pipelined, { minLength: 2, maxLength: 4 })
  const step = fc.record({
    hop: fc.integer({ min: 1, max: 2 }),
    operations: pipeline === undefined ? single : fc.oneof({ weight: 5, arbitrary: single }, pipeline),
  })

  // A command runs several steps on one side before it turns to the other. Alternating after every step would give
  // Tsunagi time to replicate, and hide stale reads.
  const command = fc.array(step, { minLength: 1, maxLength: 4 }).map(
    (steps): fc.AsyncCommand<Runner<Client>, Runner<Client>> => ({
      check: () => true,
      async run(redis, tsunagi) {
        const expected = await redis.run(steps)
        expect(await tsunagi.run(steps)).toEqual(expected)
        completed += expected.length
      },
      toString: () => steps.map(describeStep).join(', '),
    }),
  )

  const commands = fc.commands([command], { maxCommands: MAX_COMMANDS, size: 'max' })
  const property = fc.asyncProperty(config, commands, async (config, commands) => {
    const { redis, tsunagi } = await open(config)
    await fc.asyncModelRun(() => ({ model: new Runner(redis), real: new Runner(tsunagi) }), commands)
    expect(await tsunagi.finalState()).toEqual(await redis.finalState())
  })

  for (let batch = 0; completed < OPERATIONS; batch++) {
    await fc.assert(property, { numRuns: RUNS_PER_BATCH, seed: seed + batch })
  }
}

class Runner<Client> {
  readonly #side: Side<Client>
  #process = 0

  constructor(side: Side<Client>) {
    this.#side = side
  }

  async run(steps: readonly Step<Client>[]): Promise<unknown[]> {
    const { clients, settle } = this.#side
    const outcomes: unknown[] = []
    for (const { hop, operations } of steps) {
      this.#process = (this.#process + hop) % clients.length
      const client = clients[this.#process] as Client
      outcomes.push(...(await Promise.all(operations.map((operation) => outcomeOf(operation, client)))))
      await settle?.(client)
    }
    return outcomes
  }
}

async function outcomeOf<Client>(operation: Operation<Client>, client: Client): Promise<unknown> {
  try {
    return { result: await operation.run(client) }
  } catch (error) {
    // Each backend has its own classes for server errors, but built-in JavaScript errors must match.
    if (error instanceof Error) return { error: error.name === 'TypeError' ? 'TypeError' : 'Error' }
    throw error
  }
}

function describeStep<Client>({ hop, operations }: Step<Client>): string {
  return `\n  +${hop} ${operations.map(({ label }) => label).join(' & ')}`
}
