import { inspect } from 'node:util'
import fc from 'fast-check'
import { vi } from 'vitest'
import type { Application, QueueScene } from './application.ts'
import { queueIndex } from './inputs.ts'
import type { Pair } from './pair.ts'

/** Redis is the model, so fast-check's own model only counts the operations. */
export interface Tally {
  operations: number
}

export type Command = fc.AsyncCommand<Tally, Pair>
export type WeightedCommand = fc.WeightedArbitrary<Command>
type Fields<Args> = { readonly [Name in keyof Args]: fc.Arbitrary<Args[Name]> }

/** An operation that drives both sides itself. `weight` is its relative frequency. */
export function script<Args>(
  title: string,
  weight: number,
  fields: Fields<Args>,
  run: (pair: Pair, queue: 0 | 1, args: Args) => Promise<void>,
): WeightedCommand {
  const arbitrary = fc.tuple(queueIndex, fc.record<Args>(fields, { noNullPrototype: true })).map(
    ([queue, args]): Command => ({
      check: () => true,
      async run(tally, pair) {
        tally.operations++
        vi.setSystemTime(Date.now() + 1)
        await run(pair, queue, args as Args)
      },
      toString: () =>
        `\n${title}@${queue} ${inspect(args, { depth: 9, breakLength: 1e6, compact: true, maxStringLength: 20 })}`,
    }),
  )
  return { weight, arbitrary }
}

/** An operation whose result or error must be the same on both sides. */
export function call<Args>(
  title: string,
  weight: number,
  fields: Fields<Args>,
  run: (scene: QueueScene, args: Args, application: Application) => Promise<unknown>,
): WeightedCommand {
  return script(title, weight, fields, (pair, queue, args) =>
    pair.compare(queue, (scene, application) => run(scene, args, application)),
  )
}
