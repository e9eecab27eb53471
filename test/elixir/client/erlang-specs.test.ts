import { beforeAll, expect, it } from 'vitest'
import { describeOtp } from '../../support/releases.ts'
import { Scene } from '../../support/scene.ts'
import { createShopUsersClient, type ShopUsersClient } from './fixtures/shop-users.ts'
import { compileFixture, fixture, generate, remoteCall } from './support.ts'

describeOtp(
  'a client for an Erlang module',
  (release) => {
    const scene = Scene.forAll(release)
    let source: string
    let users: ShopUsersClient

    beforeAll(async () => {
      const [elixir, node] = await scene.connected('elixir')
      await compileFixture(elixir, 'shop_users.erl')
      source = await generate(remoteCall(node, elixir), ['shop_users'])
      users = createShopUsersClient(node, elixir.name, { timeout: 30_000 })
    })

    it('is the same on every release', () => expect(source).toMatchFileSnapshot(fixture('shop-users.ts')))

    it('sends a record and its copy back as they were', async () => {
      const user = await users.load()
      const text = '{user,1,member,undefined,undefined,{user,2,admin,<<"undefined">>,undefined,undefined}}'
      expect(await users.save(user)).toBe(text)
      expect(await users.save(structuredClone(user))).toBe(text)
    })

    it('does not make an atom of a string that replaces undefined', async () => {
      const user = await users.load()
      user[3] = 'undefined'
      user[4] = 'new'
      user[5] = undefined
      expect(await users.save(user)).toBe('{user,1,member,<<"undefined">>,<<"new">>,undefined}')
    })

    it('sends new records, and rejects those that do not fit', async () => {
      const tags = ['a', 'b'].map((name) => ['tag', name] as ['tag', string])
      expect(await users.tags(tags)).toBe('[{tag,<<"a">>},{tag,<<"b">>}]')
      expect(await users.mark(['box', 'full'])).toBe('{box,full}')
      await expect(users.save(['user', 1] as never)).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    })

    it('tells the atom undefined from the string, and from a missing argument', async () => {
      expect(await users.nick(false)).toBeUndefined()
      expect(await users.setNick(await users.nick(false))).toBe('undefined')
      expect(await users.setNick(await users.nick(true))).toBe('<<"undefined">>')
    })

    it('sends an undefined property only if its type has that atom', async () => {
      const [text, profile] = await users.profile({ nickName: undefined, age: undefined })
      expect(text).toBe('#{nick_name => undefined}')
      expect(Object.entries(profile)).toEqual([['nickName', undefined]])
      expect((await users.profile(profile))[0]).toBe(text)
    })
  },
  { elixir: true },
)
