import { deepEqual } from 'node:assert/strict'
import { createHistogram } from 'node:perf_hooks'
import { lists, reading, shapes } from './payloads.mjs'

/** Leaves out the symbol under which an Ecto struct keeps its origin. @param {object} row */
const columns = (row) => Object.fromEntries(Object.entries(row))

/**
 * The calling side of a Node.js endpoint: the same two loops for every participant.
 *
 * @param {object} roundTrips
 * @param {() => Promise<unknown>} [roundTrips.ping] a minimal round trip
 * @param {(map: object) => Promise<any>} [roundTrips.echo] a round trip that returns the five-key map
 * @param {(name: string) => Promise<any>} [roundTrips.list] a round trip that returns one of the `lists`
 */
export function callers({ ping, echo, list }) {
  const checked = new Set()

  /** @param {string} [payload] `map` and `shapes` select `echo`, and the name of a list selects `list` */
  async function choose(payload = '') {
    if (payload in lists && list !== undefined) {
      // The check is too slow to repeat in each measured round.
      if (!checked.has(payload)) deepEqual((await list(payload)).map(columns), lists[payload]?.map(columns))
      checked.add(payload)
      return () => list(payload)
    }
    if (payload === 'shapes' && echo !== undefined) {
      const maps = shapes()
      let calls = 0
      return () => echo(/** @type {object} */ (maps[calls++ % maps.length]))
    }
    if (payload !== 'map' && ping !== undefined) return ping
    if (payload !== 'map' || echo === undefined) throw new Error(`has no call with the payload "${payload}"`)
    const map = reading()
    deepEqual({ ...(await echo(map)) }, map)
    return () => echo(map)
  }

  return {
    /** One at a time: percentiles in ns. @param {string} count @param {string} [payload] */
    async calls(count, payload) {
      const call = await choose(payload)
      const histogram = createHistogram()
      const begin = performance.now()
      for (let left = Number(count); left > 0; left--) {
        const sent = performance.now()
        await call()
        histogram.record(Math.max(1, Math.round((performance.now() - sent) * 1e6)))
      }
      const ms = performance.now() - begin
      return { ms, p50: histogram.percentile(50), p99: histogram.percentile(99) }
    },

    /** Concurrent callers, each of which awaits a reply before its next call. @param {string[]} words */
    async crowd(...words) {
      const [count = 0, size = 1] = words.map(Number)
      const call = await choose(words[2])
      const begin = performance.now()
      const caller = async () => {
        for (let left = count / size; left > 0; left--) await call()
      }
      await Promise.all(Array.from({ length: size }, caller))
      return { ms: performance.now() - begin }
    },
  }
}
