/** @module-tag long */
import { afterEach, beforeAll, beforeEach, expect, it, vi } from 'vitest'
import { atom, charlist, print } from '../../src/erlang/term/index.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, type TestNode } from '../support/scene.ts'
import { loadModule } from './support/modules.ts'

/** Evaluates Erlang in the process that calls it. */
const evaluator = `
  -module(evaluator).
  -export([eval/1]).
  eval(Text) ->
    {ok, Tokens, _} = erl_scan:string(unicode:characters_to_list(Text)),
    {ok, Expressions} = erl_parse:parse_exprs(Tokens),
    {value, Value, _} = erl_eval:exprs(Expressions, []),
    Value.`

let printed = ''

beforeEach(() => {
  printed = ''
  vi.spyOn(process.stdout, 'write').mockImplementation((text, ...more) => {
    printed += text
    const written = more.at(-1)
    if (typeof written === 'function') written()
    return true
  })
})

afterEach(() => {
  vi.restoreAllMocks()
})

describeOtp('a process that we run on a BEAM node', (release) => {
  const scene = Scene.forAll(release)
  let erl: OtpNode
  let node: TestNode

  beforeAll(async () => {
    ;[erl, node] = await scene.connected('erl', { forwardOutput: true, mesh: false })
    await loadModule(erl, evaluator)
  })

  beforeEach(() => {
    node.log.lines.length = 0
  })

  const evaluate = async (text: string) => print(await node.rpc(erl.name, 'evaluator', 'eval', [`${text}.`]))

  it('prints to the standard output of the Tsunagi node', async () => {
    expect(await node.rpc(erl.name, 'io', 'format', [charlist('~p and ~ts~n'), [atom('a'), 'ü✓']])).toBe(atom('ok'))
    expect(printed).toBe('a and ü✓\n')
  })

  it.each([
    ['io:put_chars([<<"é"/utf8>>, $é, [8364 | <<"!">>]])', 'éé€!'],
    ['io:request({put_chars, latin1, <<233>>})', 'é'],
    ['io:write({a, [1.5]})', '{a,[1.5]}'],
    ['io:nl()', '\n'],
    ['io:fwrite("~s", [[233]])', 'é'],
    ['io:requests([{put_chars, unicode, "a"}, nl, {format, "~w", [b]}])', 'a\nb'],
    ['io:request({put_chars, latin1, io_lib, format, ["~s", [[233]]]})', 'é'],
    ['io:request({put_chars, <<"old">>})', 'old'],
    ['io:request({put_chars, io_lib, format, ["~s", ["older"]]})', 'older'],
    ['io:put_chars("\\e[31mred\\e[0m\\t\\e[2J")', '\u001b[31mred\u001b[0m\t·[2J'],
  ])('prints with %s', async (call, text) => {
    expect(await evaluate(call)).toBe('ok')
    expect(printed).toBe(text)
  })

  it.each([
    ['io:get_line("")', 'eof'],
    ['io:get_chars("", 3)', 'eof'],
    ['io:read("")', 'eof'],
    ['io:fread("", "~d")', 'eof'],
    ['io:get_password()', '{error,enotsup}'],
    ['io:getopts()', '[{binary,true},{encoding,unicode}]'],
    ['io:setopts([binary, {encoding, unicode}])', 'ok'],
    ['io:setopts([{encoding, latin1}])', '{error,enotsup}'],
    ['io:columns()', '{error,enotsup}'],
    ['io:request(what)', '{error,request}'],
    ['catch io:put_chars([atom]), io:request({put_chars, unicode, [atom]})', '{error,put_chars}'],
    ['io:requests([{put_chars, unicode, [atom]}, {put_chars, unicode, "not printed"}])', '{error,put_chars}'],
    ['try io:format("~d", [x]) catch error:R -> R end', 'badarg'],
  ])('gets the reply %s', async (call, answer) => {
    expect(await evaluate(call)).toBe(answer)
    expect(printed).toBe('')
  })

  it('prints even if no caller is waiting for it', async () => {
    node.rpcCast(erl.name, 'io', 'put_chars', ['cast '])
    await vi.waitFor(() => expect(printed).toBe('cast '))
    await node.spawnAt(erl.name, 'io', 'put_chars', ['spawned'])
    await vi.waitFor(() => expect(printed).toBe('cast spawned'))
  })

  it('sends its log events to the logger of the Tsunagi node, in order', async () => {
    await evaluate(`
      logger:error("one ~p", [1]), logger:warning("zwei é"), logger:notice(#{three => 3}),
      logger:log(error, [{four, 4}]), error_logger:error_msg("~s", ["five"])`)
    await vi.waitFor(() => expect(node.log.lines).toHaveLength(5))
    expect(node.log.lines.map(({ level, message }) => `${level} ${message.replace(`${erl.name}: `, '')}`)).toEqual([
      'error one 1',
      'warn zwei é',
      'info three: 3',
      'error four: 4',
      'error five',
    ])
    expect(erl.output.join()).not.toContain('one 1')
  })

  it('reports its crash reason to our logger', async () => {
    await node.spawnAt(erl.name, 'erlang', 'error', [atom('broken')])
    await vi.waitFor(() => expect(node.log.lines.map(({ message }) => message).join()).toContain('broken'))
  })
})

describeOtp(
  'an Elixir function that we call',
  (release) => {
    it('prints on our standard output, and logs to our logger', async () => {
      await using scene = await Scene.open(release)
      const [elixir, node] = await scene.connected('elixir', { forwardOutput: true, mesh: false })
      expect(await node.rpc(elixir.name, 'Elixir.IO', 'puts', ['häl✓'])).toBe(atom('ok'))
      expect(await node.rpc(elixir.name, 'Elixir.IO', 'inspect', [{ a: 1 }])).toEqual({ a: 1 })
      expect(await node.rpc(elixir.name, 'Elixir.IO', 'gets', ['> '])).toBe(atom('eof'))
      expect(printed).toBe('häl✓\n%{a: 1}\n')
      await elixir.eval('{:ok, _} = Application.ensure_all_started(:logger)')
      await node.rpc(elixir.name, 'Elixir.Logger', 'bare_log', [atom('info'), 'charged'])
      await vi.waitFor(() => expect(node.log.messages('info')).toContain(`${elixir.name}: charged`))
    })

    it('keeps the level and metadata of its log lines, except for structs', async () => {
      await using scene = await Scene.open(release)
      const [elixir, node] = await scene.connected('elixir', { forwardOutput: true, mesh: false })
      await elixir.eval(`
        {:ok, _} = Application.ensure_all_started(:logger)
        Code.compile_string(~S'''
        defmodule Billing do
          require Logger
          def charge do
            Logger.metadata(request_id: "r1")
            Logger.notice("charged", order: %{id: 42, total: 4.0, tags: [:new]}, url: URI.parse("http://a:secret@b"))
          end
        end
        ''', "lib/billing.ex")
        :ok`)
      await node.rpc(elixir.name, 'Elixir.Billing', 'charge')
      await vi.waitUntil(() => node.log.messages('info').includes(`${elixir.name}: charged`), { timeout: 20_000 })
      expect(node.log.lines.at(-1)?.data).toEqual({
        node: elixir.name,
        severity: 'notice',
        metadata: {
          request_id: 'r1',
          order: { id: 42, total: 4, tags: ['new'] },
          mfa: 'Elixir.Billing:charge/0',
          file: 'lib/billing.ex',
          line: 5,
          pid: expect.any(String),
        },
      })
    })
  },
  { elixir: true },
)
