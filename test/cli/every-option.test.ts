/** @module-tag long */
import { expect, it } from 'vitest'
import { Folder } from '../config/folder.ts'
import { startCommand } from '../support/child.ts'
import { freePort } from '../support/otp.ts'

/** Every command with its options, and what its first line looks like. */
const rows: readonly (readonly [command: string, output: RegExp])[] = [
  ['--version', /^\d+\.\d+\.\d+(-dev)?$/],
  ['names 127.0.0.1 --port PORT --timeout 20000', /\ba\b/],
  ['names --json', /"a"/],
  ['ping NODE --json ALL', /"node":"a@127\.0\.0\.1"/],
  ['nodes NODE ALL', /c@127\.0\.0\.1/],
  ['call NODE echo {a,1} ALL', /^\{a,1\}$/],
  ['rpc NODE math:add [1,2] ALL', /^3$/],
  ['send NODE echo hello ALL', /^sent to echo/],
  ['pub NODE App news <<"hi">> --only ALL', /^broadcast to a@127\.0\.0\.1$/m],
  ['store put NODE new {b,2} --store app --ttl 60000 --expected absent ALL', /^\d+\.\d+@/],
  ['store get NODE key --store app ALL', /^1$/],
  ['store keys NODE k --store app ALL', /^key$/],
  ['store watch NODE --prefix k --once --store app ALL', /key/],
  ['store watch NODE key --once --store app --json ALL', /"key"/],
  ['store delete NODE old --store app ALL', /old/],
  ['store call NODE twice [2] --store app ALL', /^4$/],
  ['store list NODE ALL', /app/],
  ['store export NODE app.jsonl --store app ALL', /app\.jsonl/],
  ['doctor NODE --as d@127.0.0.1 ALL', /a@127\.0\.0\.1/],
  ['top NODE --all --interval 500 --sort node --once ALL', /a@127\.0\.0\.1/],
  ['completion bash', /tsunagi/],
  ['completion zsh --json', /"/],
  ['demo --help', /--once/],
]

it('every command runs with its options', async () => {
  using home = new Folder({
    'node.mjs': "export default { store: { name: 'app', functions: { from: ['a@127.0.0.1'] } } }",
  })
  const port = String(await freePort())
  const env = { HOME: home.path, ERL_EPMD_PORT: port, TSUNAGI_COOKIE: 'secret' }
  const start = (command: string) => {
    const common = `--cookie secret --epmd-port ${port} --timeout 20000`
    const args = command.replace('ALL', common).replace('NODE', 'a@127.0.0.1').replace('PORT', port).split(' ')
    return startCommand(args, { env, cwd: home.path })
  }

  await using epmd = start('epmd --port PORT --address 127.0.0.1 --relaxed --json')
  await epmd.waitForOutput(/./)
  const options = [
    'start --config node.mjs --name a@127.0.0.1 --cookie secret --connect c@127.0.0.1 --visible --listen 127.0.0.1:0',
    '--epmd-port PORT --dashboard 127.0.0.1:0 --dashboard-token 0123456789abcdef --deadline 100 --repl --log-level error',
  ]
  await using a = start(options.join(' '))
  for (const line of [
    "await node.start({ handleCall: (request) => request }, { name: 'echo' })",
    "node.expose('math', { add: (a, b) => a + b }).module",
    "node.pubsub('App').subscribe('news', { onMessage: () => {} }).topic",
    "const store = node.store({ name: 'app' }); await store.ready(); await store.put('old', 0); await store.put('key', 1)",
    "await store.define('twice', (x) => x * 2); 'all is ' + 'there'",
  ]) {
    a.writeLine(line)
  }
  await using c = start('start --name c@127.0.0.1 --hidden --json --log-level info')
  await Promise.all([a.waitForOutput(/all is there/), c.waitForOutput(/a@127\.0\.0\.1/)])
  await using apart = start('start --sname apart --no-epmd --listen 127.0.0.1:0 --json')
  await apart.waitForOutput(/apart/)

  const run = async ([command, output]: (typeof rows)[number]) => {
    await using running = start(command)
    const { code } = await running.exited
    const text = running.output.join('\n')
    return code === 0 && output.test(text) ? [] : [`tsunagi ${command}: exit code ${code}\n${text}`]
  }
  const problems: string[] = []
  const left = rows.values()
  const some = async () => {
    for (const row of left) problems.push(...(await run(row)))
  }
  await Promise.all([some(), some(), some()])
  expect(problems).toEqual([])

  await using sub = start('sub NODE App ne* --pattern --count 1 --json ALL')
  await sub.waitForOutput(/^\+ a@127\.0\.0\.1$/)
  // The command reports the connection before the node has learned of its subscription.
  a.writeLine("void setInterval(() => node.pubsub('App').broadcast('news', 'heard'), 100)")
  await sub.waitForOutput(/heard/)
  expect((await sub.exited).code).toBe(0)
}, 180_000)
