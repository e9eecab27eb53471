// Serves one request and then idles, with the agent in the first argument. Prints the spans of both phases as JSON.
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'

/** Covers ten heartbeats, and at least one round of discovery. */
const IDLE_MS = 11_000

const { takeSpans, trace } = await import(`./${process.argv[2]}.mjs`)
const { Actor, silentLogger, startNode } = await import('tsunagi')
const { Redis } = await import('ioredis')
const { default: postgres } = await import('postgres')
const { POSTGRES_URL, REDIS_URL, SECRET } = process.env

class Account extends Actor {
  state = { token: '' }

  link(token) {
    this.state.token = token
    return token
  }
}

const redis = new Redis(REDIS_URL)
const sql = postgres(POSTGRES_URL)

// The node starts during the request, so that any timer that inherits its context adds to the trace forever.
const node = await trace('POST /login', async () => {
  await redis.set('key-of-the-app', SECRET)
  await sql`select 1 as query_of_the_app`

  const node = await startNode({ cluster: 'shop', name: 'app@127.0.0.1', cookie: randomUUID(), logger: silentLogger })
  await node.hostActors({ Account })
  await node.actor('Account', 'ada').link(SECRET)
  for (const store of [
    node.store(),
    ...(process.env.TSUNAGI_STORE ? [node.store({ name: 'remote', keep: 'none' })] : []),
  ]) {
    await store.put('session', { token: SECRET })
    await store.get('session', { consistent: 'strict' })
    await store.lock('login', () => store.put('locked', SECRET))
    store
      .watch('session')
      [Symbol.asyncIterator]()
      .next()
      .catch(() => {})
    await store.put('session', SECRET)
  }
  return node
})

await sleep(1000)
const busy = await takeSpans()
await sleep(IDLE_MS)
const idle = await takeSpans()

await node.close()
process.stdout.write(`${JSON.stringify({ busy, idle })}\n`, () => process.exit())
