import { readFileSync } from 'node:fs'
import type { OtpNode } from '../../support/otp.ts'
import { loadPhoenix } from './phoenix.ts'

const spy = new URL('../fixtures/presence/spy.ex', import.meta.url)

/** Milliseconds; the same on both sides. */
export interface Times {
  readonly broadcastPeriod: number
  readonly maxSilentPeriods: number
  readonly downPeriod: number
  readonly permdownPeriod: number
}

/** Frequent heartbeats, with a down period long enough for a busy machine. */
export const times: Times = { broadcastPeriod: 100, maxSilentPeriods: 5, downPeriod: 60_000, permdownPeriod: 120_000 }
/** A short down period, so that silent nodes are detected quickly. */
export const shortTimes: Times = { ...times, downPeriod: 3000, permdownPeriod: 6000 }

/** Prepares a node for trackers: starts Phoenix.PubSub, and compiles the application's tracker module. */
export async function loadTracker(elixir: OtpNode): Promise<void> {
  await loadPhoenix(elixir)
  await elixir.eval('Code.compile_string(source); :ok', { bind: { Source: readFileSync(spy) }, timeout: 60_000 })
}

/** Starts a tracker in an Elixir node. Its diffs go to the evaluator process. */
export async function startTracker(
  elixir: OtpNode,
  name: string,
  pubsub: string,
  {
    poolSize = 1,
    broadcastPeriod,
    maxSilentPeriods,
    downPeriod,
    permdownPeriod,
  }: Times & { readonly poolSize?: number },
): Promise<void> {
  await elixir.eval(`Spy.start(${name}, ${pubsub}, pool_size: ${poolSize}, broadcast_period: ${broadcastPeriod},
    max_silent_periods: ${maxSilentPeriods}, down_period: ${downPeriod}, permdown_period: ${permdownPeriod})`)
}

/** The pids of a tracker's shards. If they are unchanged, nothing we sent has crashed them. */
export async function shards(elixir: OtpNode, name: string, poolSize = 1): Promise<string> {
  return await elixir.eval(`for n <- 0..${poolSize - 1}, do: Process.whereis(:"#{${name}}_shard#{n}")`)
}
