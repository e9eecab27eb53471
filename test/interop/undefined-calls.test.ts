/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { OsProcess } from '../support/os-process.ts'
import { bareEnvironment, commandOf, describeOtp } from '../support/releases.ts'
import { Scene, type TestNode } from '../support/scene.ts'
import { describeNeeding, hasTool } from '../support/tools.ts'

describeOtp('a request from a BEAM node that cannot run', (release) => {
  const scene = Scene.forAll(release)

  /** Evaluates `requests` twice against a new node, and returns that node's warnings. */
  async function warningsAfter(requests: string): Promise<string[]> {
    const [erl, node] = await scene.connected('erl', { mesh: false })
    node.expose({ mail: { sendWelcome() {} } })
    node.expose('sms', { deliver: (_to, _options = {}) => true })
    // The final call arrives after the other requests.
    for (let i = 0; i < 2; i++) await erl.eval(`N = '${node.name}', ${requests}, erpc:call(N, sms, deliver, [ada])`)
    return node.log.messages('warn')
  }

  it('causes one warning for each wrong name or arity in a cast or spawn, and none in a call', async () => {
    const warnings = await warningsAfter(`
      erpc:cast(N, mail, send_welcome, [ada]),
      rpc:cast(N, sms, deliver, [ada, #{}]),
      {_, Ref} = spawn_monitor(N, sms, spawned, []),
      receive {'DOWN', Ref, _, _, Why} -> {undef, [{sms, spawned, [], []}]} = Why end,
      erpc:cast(N, fun sms:applied/0),
      erpc:cast(N, missing, run, []),
      {badrpc, {'EXIT', {undef, [{sms, called, [], []}]}}} = rpc:call(N, sms, called, []),
      gen_server:cast({rex, N}, {cast, sms, through_rex, [], user})`)
    expect(warnings).toEqual([
      expect.stringMatching(/cast or spawned mail:send_welcome\/1, which did not run.*snake_case/),
      expect.stringMatching(/sms:deliver\/2, which did not run.*only with arity 1.*`arity`/),
      expect.stringContaining('sms:spawned/0'),
      expect.stringContaining('sms:applied/0'),
      expect.stringContaining('missing:run/0, but that module is not exposed'),
      expect.stringContaining('sms:through_rex/0'),
    ])
  })

  it('causes one warning for closures, which still fail with undef', async () => {
    const warnings = await warningsAfter(`
      F = fun() -> ok end,
      Undef = [{F, [], []}, {erlang, apply, 2, []}],
      {'EXIT', {{exception, undef, Undef}, _}} = (catch erpc:call(N, F)),
      {_, Ref} = spawn_monitor(N, F),
      receive {'DOWN', Ref, _, _, Why} -> {undef, Undef} = Why end,
      erpc:cast(N, F)`)
    expect(warnings).toEqual([expect.stringContaining('sent an anonymous function from erl_eval')])
  })
})

// The options of `script` differ on other systems.
const missing = process.platform === 'linux' && hasTool('script') ? [] : ["util-linux's script"]

describeNeeding('in a terminal', missing, () => {
  describeOtp(
    'a remote shell',
    (release) => {
      const scene = Scene.forEach(release)

      /** Starts a shell in a pseudo-terminal, without which it ignores `remsh`. */
      function openShell(program: 'erl' | 'iex', { name }: TestNode): void {
        const dashes = program === 'erl' ? '-' : '--'
        const args = [`${dashes}name`, scene.name('shell'), `${dashes}remsh`, name]
        const env = {
          ...bareEnvironment(release),
          HOME: '/nonexistent',
          TERM: 'xterm',
          ERL_EPMD_PORT: String(scene.epmdPort),
          ERL_FLAGS: `-start_epmd false -setcookie ${scene.cookie}`,
        }
        const command = `exec ${commandOf(release, program, args).flat().join(' ')}`
        scene.own(new OsProcess('script', ['-qec', command, '/dev/null'], { env }))
      }

      it.each(['erl', 'iex'] as const)('of %s is explained by the node that it targets', async (program) => {
        const node = await scene.node({ mesh: false })
        openShell(program, node)
        await vi.waitUntil(() => node.log.messages('warn').length > 0, { timeout: 45_000 })
        expect(node.log.messages('warn')).toEqual([expect.stringContaining('tried to open a remote shell')])
      })
    },
    { elixir: true },
  )
})
