import { execFileSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { Gleam, type GleamPrelude, type GleamSubject, subject } from '../../src/adapters/gleam.ts'
import { atom, isTuple, type Term, type Tuple, tuple } from '../../src/erlang/term/index.ts'
import type { OtpNode } from '../support/otp.ts'
import { hostRelease } from '../support/releases.ts'
import { Scene, type TestNode } from '../support/scene.ts'
import { describeLeftOut, describeTools, hasTool } from '../support/tools.ts'

const fixture = fileURLToPath(new URL('fixtures/gleam', import.meta.url))

/** The parts of the compiled fixture that the tests use. */
interface Shop {
  all(): unknown
  is_all(value: unknown): boolean
  Message$Price(reply: unknown, name: string): unknown
  readonly Item: new (...fields: unknown[]) => object
  readonly Some: new (value: unknown) => object
}

/** `process.call` of gleam_erlang 1.3, and an actor that answers `Price` with `Ok(3)` for tea. */
const callOfGleam = `fun({subject, Pid, Tag}, Request) ->
  Reply = make_ref(), Monitor = monitor(process, Pid),
  Pid ! {Tag, Request({subject, self(), Reply})},
  receive {Reply, Answer} -> demonitor(Monitor, [flush]), Answer; {'DOWN', Monitor, _, _, Reason} -> exit(Reason) end end`
const actor = `fun Loop(Tag) -> receive
    {Tag, {price, {subject, Pid, Reply}, <<"tea">>}} -> Pid ! {Reply, {ok, 3}}, Loop(Tag);
    {Tag, {price, {subject, Pid, Reply}, _}} -> Pid ! {Reply, {error, nil}}, Loop(Tag);
    {Tag, reset} -> exit(reset)
  end end`

const title = 'Gleam'
if (hasTool('gleam') && hostRelease() !== undefined) describeTools(title, ['erl', 'escript'], tests)
// Debian has no Gleam package, and some runs have no Erlang.
else describeLeftOut(title, 'gleam', tests)

function tests(): void {
  let folder: string
  let prelude: GleamPrelude & { isEqual(a: unknown, b: unknown): boolean }
  let shop: Shop
  let gleam: Gleam
  const scene = Scene.forAll(hostRelease())
  let erl: OtpNode
  let node: TestNode

  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), 'tsunagi-gleam-'))
    cpSync(fixture, folder, { recursive: true })
    for (const target of ['javascript', 'erlang']) {
      execFileSync('gleam', ['build', '--target', target], { cwd: folder, stdio: 'pipe' })
    }
    const load = (file: string) => import(pathToFileURL(join(folder, 'build/dev/javascript', file)).href)
    prelude = await load('prelude.mjs')
    shop = await load('shop/shop.mjs')
    gleam = new Gleam(prelude, shop)
    ;[erl, node] = await scene.connected('erl')
    // A release in a chroot cannot read this folder.
    const beam = readFileSync(join(folder, 'build/dev/erlang/shop/ebin/shop.beam'))
    await node.rpc(erl.name, 'code', 'load_binary', [atom('shop'), [], beam])
  })
  afterAll(async () => {
    rmSync(folder, { recursive: true, force: true })
  })

  it('converts the values of both targets into each other', async () => {
    const theirs = await node.rpc(erl.name, 'shop', 'all')
    expect(prelude.isEqual(gleam.toGleam(theirs), shop.all())).toBe(true)
    expect(await node.rpc(erl.name, 'shop', 'is_all', [gleam.toTerm(shop.all())])).toBe(true)
  })

  it('rejects values that the other target cannot represent', () => {
    expect(() => gleam.toTerm(() => 1)).toThrow('Gleam on Erlang has no value for function')
    expect(() => gleam.toTerm(new Date())).toThrow('Gleam on Erlang has no value for Date')
    expect(() => gleam.toGleam(new Map([['a', 1]]))).toThrow('pass the module gleam/dict')
    class Some extends (prelude.CustomType as typeof Object) {
      readonly value: number
      constructor(value: number) {
        super()
        this.value = value
      }
    }
    const two = new Gleam(prelude, shop, { Some })
    expect(() => two.toGleam(tuple(atom('some'), 1))).toThrow('several of the modules have a constructor for some/1')
  })

  describe('processes', () => {
    const price = (to: GleamSubject, name: string) => gleam.call(node, to, (reply) => shop.Message$Price(reply, name))

    it('in Gleam can be called and receive messages', async () => {
      await erl.eval(`register(shop, spawn(fun() -> (${actor})(shop) end))`)
      const named = { name: 'shop', node: erl.name }
      expect(await price(named, 'tea')).toEqual(new prelude.Ok(3))
      expect(await price(named, 'gold')).toEqual(new prelude.Error(undefined))
      const pid = await node.rpc(erl.name, 'erlang', 'whereis', [atom('shop')])
      const unnamed = tuple(atom('subject'), pid, atom('shop'))
      expect(await price(unnamed, 'tea')).toEqual(new prelude.Ok(3))
      gleam.send(node, unnamed, atom('reset'))
      await expect(price(unnamed, 'tea')).rejects.toMatchObject({
        code: expect.stringMatching(/ERR_(NOPROC|CALL_EXIT)/),
      })
      await expect(price(named, 'tea')).rejects.toMatchObject({ code: 'ERR_NOPROC' })
      expect(() => gleam.send(node, tuple(atom('named_subject'), atom('shop')), 1)).toThrow('use { name, node }')
    })

    it('in JavaScript can be called from Gleam', async () => {
      const pid = node.spawn(async (self) => {
        for await (const message of self) {
          const [, request] = message as Tuple
          const { reply, name } = gleam.toGleam(request as Term) as { reply: GleamSubject; name: string }
          gleam.send(node, reply, name === 'tea' ? new shop.Some(3) : undefined)
        }
      })
      const prices = subject(pid)
      expect(isTuple(prices) && prices[1]).toBe(pid)
      const ask = (name: string) =>
        `(${callOfGleam})(persistent_term:get(prices), fun(Reply) -> {price, Reply, <<"${name}">>} end)`
      await node.rpc(erl.name, 'persistent_term', 'put', [atom('prices'), prices])
      expect(await erl.eval(ask('tea'))).toBe('{some,3}')
      expect(await erl.eval(ask('gold'))).toBe('nil')
    })
  })
}
