import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { CallMessage } from '../../src/erlang/process/call-trace.ts'

/** Listens for every completed call that this process makes (`call`) or handles (`serve`), until the result is called. */
export function subscribeToCalls(kind: 'call' | 'serve', listener: (call: CallMessage) => void): () => void {
  const channels = [`tsunagi:${kind}:ok`, `tsunagi:${kind}:error`]
  for (const channel of channels) subscribe(channel, listener as (message: unknown) => void)
  return () => {
    for (const channel of channels) unsubscribe(channel, listener as (message: unknown) => void)
  }
}
