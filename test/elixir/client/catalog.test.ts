/** @module-tag slow */
import { beforeAll, expect, it } from 'vitest'
import { createClient, ElixirError, float, keyword, params, struct } from '../../../src/elixir/client/index.ts'
import type { OtpNode } from '../../support/otp.ts'
import { describeOtp } from '../../support/releases.ts'
import { Scene, type TestNode } from '../../support/scene.ts'
import { type CatalogClient, createCatalogClient, createOddClient, createShopQueueClient } from './fixtures/catalog.ts'
import { compileFixture, fixture, generate, remoteCall } from './support.ts'

describeOtp(
  'a generated client',
  (release) => {
    const scene = Scene.forAll(release)
    const options = { timeout: 30_000 }
    let elixir: OtpNode
    let node: TestNode
    let catalog: CatalogClient

    beforeAll(async () => {
      ;[elixir, node] = await scene.connected('elixir')
      await compileFixture(elixir, 'catalog.ex')
      await compileFixture(elixir, 'shop_queue.erl')
      catalog = createCatalogClient(node, elixir.name, options)
    })

    it('is the same on every release, whatever the order of the modules', async () => {
      const source = await generate(remoteCall(node, elixir), ['shop_queue', 'Elixir.Shop.Odd', 'Elixir.Shop.Catalog'])
      await expect(source).toMatchFileSnapshot(fixture('catalog.ts'))
    })

    it('leaves out default arguments, also those in front', async () => {
      expect(await catalog.search('tea')).toBe('{"tea", [page_size: 20, order: :asc]}')
      expect(await catalog.search('tea', undefined)).toBe('{"tea", [page_size: 20, order: :asc]}')
      expect(await catalog.search('tea', { order: 'desc', pageSize: undefined })).toBe('{"tea", [order: :desc]}')
      expect(await catalog.label('tea')).toBe('{:en, "tea", 1.0}')
      expect(await catalog.label('de', 'Tee')).toBe('{:de, "Tee", 1.0}')
      expect(await catalog.label('de', 'Tee', 2)).toBe('{:de, "Tee", 2.0}')
      await expect(catalog.label(undefined as never, 'Tee')).rejects.toThrow('argument 1 of label is undefined')
    })

    it('chooses the clause that fits the arguments', async () => {
      expect(await catalog.find(1)).toMatchObject({ sku: 'tea', unitPrice: 4, state: 'draft' })
      expect(await catalog.find('tea')).toMatchObject({ shelf: 3 })
      expect(await catalog.find('none')).toBeNull()
    })

    it('tells the structs in a union apart', async () => {
      const item = '{Shop.Item, [sku: "tea", state: :listed, unit_price: 5.0]}'
      expect(await catalog.describe({ ...(await catalog.find(1)), state: 'listed', unitPrice: 5 })).toBe(item)
      expect(await catalog.describe({ sku: 'tea', state: 'listed', unitPrice: 5 })).toBe(item)
      expect(await catalog.describe({ shelf: 2 })).toBe('{Warehouse.Item, [shelf: 2]}')
    })

    it('follows guards and recursive types', async () => {
      const leaf = { name: 'tea', subCategories: [] }
      expect(await catalog.double(2)).toBe(4)
      expect(structuredClone(await catalog.first([{ born_at: new Date(5) }], null))).toEqual({ bornAt: new Date(5) })
      expect(await catalog.count({ name: 'all', subCategories: [{ name: 'hot', subCategories: [leaf] }] })).toBe(3)
      expect(await catalog.mirror(['node', ['node', 'leaf', 1, 'leaf'], 2, 'leaf'])).toEqual([
        'node',
        'leaf',
        2,
        ['node', 'leaf', 1, 'leaf'],
      ])
      expect(await catalog.show({ aB: [1, null, { c: 'd' }] })).toBe('%{"aB" => [1, nil, %{"c" => "d"}]}')
      expect(await catalog.show({ ok: true, value: { ok: false, error: 'late' } })).toBe('{:ok, {:error, :late}}')
    })

    it('converts results, maps, sets and opaque values', async () => {
      expect(await catalog.reserve(1)).toEqual({ ok: true, value: undefined })
      expect(await catalog.reserve(9)).toEqual({ ok: false, error: ['sold_out', 3] })
      expect(structuredClone(await catalog.stock())).toEqual({ in_stock: 2 })
      expect(await catalog.prices()).toEqual(new Map([[1, 4]]))
      expect(await catalog.sameSet(new Set(['b', 'a']))).toBe(true)
      expect(await catalog.isStart(await catalog.start())).toBe(true)
    })

    it('rejects with the exception, and with its Elixir stack', async () => {
      const error = await catalog.reserveOrThrow(9).catch((thrown: unknown) => thrown)

      expect(error).toBeInstanceOf(ElixirError)
      expect(error).toMatchObject({ name: 'Shop.SoldOutError', message: 'sold out', fields: { itemCount: 9 } })
      expect((error as Error).stack).toMatch(
        /^Shop.SoldOutError: sold out\n {4}at Shop.Catalog.reserve!\/1 \(catalog.ex:\d+/,
      )
    })

    it('rejects arguments that the compiler could not check, before it sends them', async () => {
      const search = catalog.search as (...args: unknown[]) => Promise<string>

      await expect(search('tea', { limit: 1 })).rejects.toThrow(
        '"limit" is not a known key (known keys: pageSize, order)',
      )
      await expect(search('tea', { order: 'up' })).rejects.toMatchObject({ code: 'ERR_ENCODE', path: '[1].order' })
      await expect(search()).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
    })

    it('calls Erlang modules', async () => {
      const queue = createShopQueueClient(node, elixir.name, options)

      expect(await queue.greet('Zoë')).toBe('Hello, Zoë')
      expect(await queue.take(1, ['a', 'b'])).toEqual({ ok: true, value: ['a'] })
      expect(await queue.take(3, [])).toEqual({ ok: false, error: undefined })
      expect(await queue.depth([])).toBeUndefined()
    })

    it('calls functions whose names and keys need escaping', async () => {
      const odd = await createOddClient(node, elixir.name, options)
      const value = { "it's": "a'b\\c\n", ['__proto__']: 3, user_id: 1, userId: 2 } as const

      expect(Object.entries(await odd["a'); throw 1 //"](value))).toEqual(Object.entries(value))
      expect(await odd.then_(1, 2)).toBe(3)
      expect(await odd.new()).toBe('*/')
    })

    it("does not depend on the node's term options", async () => {
      await using other = await scene.node({ values: 'json', keys: 'strings', atoms: 'strings', binaries: 'bytes' })
      const client = createCatalogClient(other, elixir.name, options)

      expect(await client.describe(await client.find(1))).toBe(
        '{Shop.Item, [sku: "tea", state: :draft, unit_price: 4.0]}',
      )
      expect(await client.count({ name: 'tea', subCategories: [] })).toBe(1)
    })

    it('is not needed to call a module', async () => {
      type Untyped = Record<'untyped' | 'reserveOrThrow' | 'double' | 'missing', (value: unknown) => Promise<unknown>>
      const client = createClient<Untyped>(node, elixir.name, 'Shop.Catalog', options)

      expect(await client.untyped(keyword({ pageSize: float(1) }))).toBe('[page_size: 1.0]')
      expect(await client.untyped(params({ user: { bornOn: null } }))).toBe('%{"user" => %{"born_on" => nil}}')
      expect(await client.untyped(keyword({ item: struct('Warehouse.Item') }))).toBe(
        '[item: %Warehouse.Item{shelf: nil}]',
      )
      await expect(client.untyped(struct('Warehouse.Item', { row: 1 }))).rejects.toThrow(
        '%Warehouse.Item{} has no field row',
      )
      await expect(client.reserveOrThrow(1)).rejects.toMatchObject({ name: 'Shop.SoldOutError' })
      await expect(client.double('secret')).rejects.toMatchObject({
        name: 'FunctionClauseError',
        stack: expect.not.stringContaining('secret'),
      })
      await expect(client.missing(1)).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })
    })

    it('works against any node of a release, which has no specs', { tags: ['long'] }, async () => {
      const first = await scene.elixir({ name: 'shop@127.0.0.1' })
      const second = await scene.elixir({ name: 'shop2@127.0.0.1' })
      for (const otp of [first, second]) {
        await compileFixture(otp, 'catalog.ex', { strip: true })
        await node.connect(otp.name)
      }
      const client = createCatalogClient(node, 'shop*@127.0.0.1', { ...options, idempotent: ['double'] })

      await expect(generate(remoteCall(node, first), ['Elixir.Shop.Catalog'])).rejects.toThrow('releases strip them')
      expect(await client.describe({ shelf: 2 })).toBe('{Warehouse.Item, [shelf: 2]}')
      first.kill()
      expect(await Promise.all([1, 2, 3].map((amount) => client.double(amount)))).toEqual([2, 4, 6])
    })
  },
  { elixir: true },
)
