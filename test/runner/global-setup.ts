import { randomInt } from 'node:crypto'
import { availableReleases } from '../support/releases.ts'

/** Chooses the seed and finds the OTP releases once, before the workers start, and prints them. */
export default function setup(): void {
  if (process.env.TSUNAGI_SEED === 'random') {
    process.env.TSUNAGI_SEED = String(randomInt(2 ** 31))
    process.stdout.write(`TSUNAGI_SEED=${process.env.TSUNAGI_SEED}\n`)
  }

  const releases = availableReleases().map(({ title, elixir }) => (elixir ? `${title} (Elixir ${elixir})` : title))
  process.stdout.write(`Real nodes in this run: ${releases.join(', ') || 'no Erlang'}\n`)
}
