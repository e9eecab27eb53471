import { inspect } from 'node:util'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { type ClientNode, ElixirError, structName } from '../../../src/elixir/client/index.ts'
import type { RemoteCall } from '../../../src/elixir/codegen/introspection.ts'
import { loadLibrary } from '../../interop/support/phoenix.ts'
import { describeOtp, versionOf } from '../../support/releases.ts'
import { Scene } from '../../support/scene.ts'
import { type AccountsClient, createAccountsClient, type User } from './fixtures/accounts.ts'
import { Recording } from './recording.ts'
import { compileFixture, fixture, generate } from './support.ts'

/** The same tests run against Ecto and against recordings of it, in which only requests that Ecto answered succeed. */
function testAccounts(call: RemoteCall): void {
  const selectors = {
    call: (_: unknown, ...request: Parameters<RemoteCall>) => call(request[0], request[1], request[2]),
  }
  const node = { [NODE_INTERNALS]: { selectors } } as unknown as ClientNode
  const accounts: AccountsClient = createAccountsClient(node, 'my_app@*')
  const admin = async (): Promise<User> => (await accounts.listUsers({ role: 'admin' }))[0] as User

  it('generates the committed client', async () => {
    await expect(await generate(call, ['Elixir.MyApp.Accounts'])).toMatchFileSnapshot(fixture('accounts.ts'))
  })

  it('sends options as a keyword list, and converts each column', async () => {
    const users = await accounts.listUsers({ role: 'admin', pageSize: 5, since: new Date('2020-01-01') })

    expect(structuredClone(users)).toEqual([
      {
        id: '3f0c1a52-7e1b-4c57-9a55-0d1f4f6a8b11',
        email: 'al@example.com',
        role: 'admin',
        balance: '10.50',
        score: 1,
        bornOn: '1990-05-17',
        wakesAt: null,
        confirmedAt: '2026-01-02T03:04:05',
        seenAt: new Date('2026-01-02T03:04:05.123Z'),
        settings: { font_size: 12 },
        tags: [],
        token: Uint8Array.of(97, 98, 99),
        addresses: [],
        insertedAt: new Date('2026-01-02T03:04:05Z'),
        updatedAt: new Date('2026-01-02T03:04:05Z'),
      },
    ])
    expect(await accounts.listUsers()).toHaveLength(2)
  })

  it('casts params with camelCase keys, and leaves the keys in a map field alone', async () => {
    const created = await accounts.createUser({
      email: 'ada@example.com',
      bornOn: '1815-12-10',
      score: undefined,
      settings: { fontSize: 14 },
      addresses: [{ zipCode: '12345' }],
    })

    expect(created).toMatchObject({
      ok: true,
      value: { bornOn: '1815-12-10', settings: { fontSize: 14 }, addresses: [{ zipCode: '12345' }] },
    })
    expect(created.ok && created.value.insertedAt).toBeInstanceOf(Date)
  })

  it('returns the messages of a changeset by field, including those of embeds', async () => {
    const addresses = [{ zipCode: '12345' }, { zipCode: '1' }]
    const created = await accounts.createUser({ email: 'ab', password: 'hunter2', addresses })

    expect(!created.ok && created.error).toMatchObject({ valid: false, action: 'insert' })
    expect(!created.ok && created.error.errors).toEqual({
      email: ['has invalid format'],
      password: ['should be at least 12 character(s)'],
      'addresses.1.zipCode': ['should be 5 character(s)'],
    })
  })

  it('updates a received struct', async () => {
    const user = await admin()
    const updated = await accounts.updateUser(user, { role: 'member', confirmedAt: new Date(0), seenAt: user.seenAt })

    expect(updated).toMatchObject({ value: { role: 'member', confirmedAt: '1970-01-01T00:00:00' } })
    // Ecto ignores params that equal the stored value, which needs all the microseconds.
    const same = await accounts.updateUser(user, { ...user })
    expect(same.ok && (await accounts.unchanged(same.value))).toBe(true)
  })

  it('converts decimals, floats, sets, ranges and URIs', async () => {
    const user = await admin()

    expect(await accounts.charge(user, '0.25')).toEqual({ ok: true, value: '10.25' })
    expect(await accounts.charge(user, '99')).toEqual({ ok: false, error: 'insufficient_funds' })
    expect(await accounts.roundScore(user.score ?? 0)).toBe(1)
    expect(await accounts.stats()).toMatchObject({
      roles: new Set(['admin', 'member']),
      ages: { first: 18, last: 65, step: 1 },
      homePage: 'https://example.com/a?b=1',
      average: 3,
      at: new Date('2026-12-24T18:00:00.123Z'),
    })
  })

  it('sends a struct back unchanged, even after a spread', async () => {
    const user = await admin()

    expect(await accounts.unchanged(user)).toBe(true)
    expect(await accounts.unchanged({ ...user, settings: { ...user.settings } })).toBe(true)
    expect(await accounts.unchanged({ ...user, score: 2 })).toBe(false)
    user.tags?.push('new')
    expect(await accounts.unchanged(user)).toBe(false)
  })

  it.each(['2026-03-04T05:06:07.000Z', '2026-03-04T05:06:07.890Z'])('sends %s as each column needs it', async (iso) => {
    const at = new Date(iso)
    const times = { insertedAt: at, seenAt: at, confirmedAt: iso.slice(0, -1), wakesAt: iso.slice(11, -1) }
    const user = await admin()

    expect(await accounts.storable({ ...user, ...times })).toBe(true)
    expect(await accounts.storable({ ...user, updatedAt: user.seenAt as Date, seenAt: user.updatedAt })).toBe(true)
  })

  it("completes a struct that lost its metadata with the schema's defaults", async () => {
    const copy = structuredClone(await admin())
    await expect(accounts.storable(copy)).rejects.toThrow('lacks its redacted fields (password)')
    expect(await accounts.storable({ ...copy, password: null })).toBe(true)
  })

  it('never prints redacted fields', async () => {
    const invalid = { email: 'ab', password: 'hunter2' }
    const user = await admin()
    const session = await accounts.createSession('hunter2')
    const raised = await accounts.createUserOrThrow(invalid).catch((error: unknown) => error)
    const values = [user, session, raised, await accounts.createUser(invalid)]

    expect(inspect(values, { depth: null }) + JSON.stringify(values)).not.toMatch(/hunter2|correct horse/)
    expect(user.password).toBe('correct horse')
    expect(structName(user)).toBe('MyApp.Accounts.User')
    expect(raised).toBeInstanceOf(ElixirError)
    expect(raised).toMatchObject({
      name: 'Ecto.InvalidChangesetError',
      message: expect.stringMatching(/^cannot insert an invalid changeset: .*"email":\["has invalid format"/),
      fields: { changeset: { errors: { email: ['has invalid format'] } } },
    })
  })
}

for (const recording of Recording.all()) {
  describe(`a client for an Ecto context (recorded: ${recording.title})`, () => testAccounts(recording.replay))
}

describeOtp(
  'a client for an Ecto context',
  (release) => {
    const scene = Scene.forAll(release)
    const recording = new Recording(`ecto-${versionOf(release, 'ecto')}-otp-${release.otp}`)
    let call: RemoteCall

    beforeAll(async () => {
      const [elixir, node] = await scene.connected('elixir')
      await loadLibrary(elixir, 'ecto')
      await compileFixture(elixir, 'accounts.ex')
      call = recording.record(node, elixir.name)
    })
    afterAll(() => {
      if (process.env.TSUNAGI_RECORD !== '1') return
      recording.dropUnusedDeclarations()
      recording.save()
    })

    testAccounts((...request) => call(...request))
  },
  { library: 'ecto' },
)
