// A process that writes to a store until it is killed, and prints the acknowledged keys:
// `node --import tsx writer.ts NAME COOKIE EPMD DIRECTORY members|open NODE...`
import { systemClock } from '../../../../src/base/clock.ts'
import { silentLogger } from '../../../../src/base/logger.ts'
import { mesh } from '../../../../src/engines/embedded/embedded-engine.ts'
import { resolveTermOptions } from '../../../../src/erlang/term/term.ts'
import { startNode } from '../../../../src/index.ts'

const [name = '', cookie = '', port = '', directory = '', kind, ...names] = process.argv.slice(2)
const members = kind === 'members' ? names : undefined
const node = await startNode({
  name,
  cookie,
  epmd: { port: Number(port) },
  connectTo: names.filter((other) => other !== name),
  logger: silentLogger,
})
const engine = mesh().open({
  name: 'store',
  host: node,
  clock: systemClock,
  wallClock: Date.now,
  logger: silentLogger,
  terms: resolveTermOptions({}),
  observer: {},
  options: { loader: undefined, members, durability: 'majority', directory, sync: false, heartbeat: 100, lease: 1000 },
})
await engine.ready({ timeout: 60_000 })
const life = Date.now()

async function write(writer: number): Promise<void> {
  for (let i = 0; ; i++) {
    const key = `${name} ${life} ${writer} ${i}`
    try {
      await engine.submit({ kind: 'put', key, value: i, expected: 'absent' }, { timeout: 30_000 })
    } catch {
      continue
    }
    process.stdout.write(`${key}\n`)
  }
}

for (let writer = 0; writer < 20; writer++) void write(writer)
