/**
 * The entry point of the worker threads in `function-threads.ts`. Compiles each function once and runs one call at a
 * time.
 */

import { parentPort } from 'node:worker_threads'
import { setLatest } from '../../base/maps.ts'
import { DEFAULT_MESSAGE_LIMITS } from '../../erlang/term/encode-limits.ts'
import { decode, type Term } from '../../erlang/term/index.ts'
import { encodeValue } from '../engine/stored-entry.ts'
import { type CompiledFunction, compile } from './compile.ts'
import { describeThrown, type ThreadReply, type ThreadRequest } from './function-threads.ts'

const MAX_COMPILED = 1000

/** The most recently used functions, by hash and name. */
const compiled = new Map<string, CompiledFunction>()

parentPort?.on('message', (message: ThreadRequest) => {
  void run(message).then((answer) => {
    parentPort?.postMessage(answer, answer.type === 'result' ? [answer.bytes.buffer] : [])
  })
})

parentPort?.postMessage('started')

async function run({ what, args }: ThreadRequest): Promise<ThreadReply> {
  let result: unknown
  try {
    const key = `${what.hash} ${what.name}`
    const fn = compiled.get(key) ?? compile(what)
    setLatest(compiled, key, fn, MAX_COMPILED)
    result = await fn(...(decode(args) as unknown[]))
  } catch (error) {
    return { type: 'thrown', thrown: describeThrown(error) }
  }

  try {
    return { type: 'result', bytes: encodeValue(result as Term, {}, true, DEFAULT_MESSAGE_LIMITS) }
  } catch (error) {
    const { message, path = '' } = error as Error & { path?: string }
    // Strip the path from the EncodeError's message, because recreating the error appends it again.
    return { type: 'invalid-result', message: path === '' ? message : message.slice(0, -`, at ${path}`.length), path }
  }
}
