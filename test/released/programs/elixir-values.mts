// The Elixir values and clients that version 0.4.0 added. A Tsunagi node stands in for the Elixir application.
import assert from 'node:assert/strict'
import { atom, silentLogger, tuple } from 'tsunagi'
import {
  createClient,
  date,
  dateTime,
  decimal,
  float,
  fromElixir,
  keyword,
  params,
  type Range,
  type Result,
  range,
  struct,
  structName,
  t,
  toElixir,
} from 'tsunagi/elixir'
import { print } from 'tsunagi/term'
import { startCluster } from 'tsunagi/testing'

assert.equal(fromElixir(decimal('4.50')), '4.50')
assert.equal(fromElixir(date('2026-01-02')), '2026-01-02')
assert.deepEqual(fromElixir(dateTime(new Date(5000), 'second')), new Date(5000))
assert.equal(fromElixir<Range>(range(1, 9, 2)).step, 2)
assert.equal(print(keyword({ limit: float(1) })), '[{limit,1.0}]')
assert.equal(print(params({ age: 36 })), '#{<<"age">> => 36}')
assert.equal(print(toElixir(['admin', null], t.list(t.nullable(t.literal('admin', 'guest'))))), '[admin,nil]')

const cluster = await startCluster(2, { logger: silentLogger })
const [app, caller] = cluster.nodes
app.expose('Elixir.Accounts', {
  fetch_user: (id: number) =>
    id === 1
      ? tuple(atom('ok'), struct('User', { name: 'Ada', balance: decimal('4.50') }))
      : tuple(atom('error'), atom('not_found')),
})

interface Accounts {
  fetchUser(id: number): Promise<Result<{ name: string; balance: string }, 'not_found'>>
}
const user = t.struct('User', { name: t.string, balance: t.decimal })
const accounts = createClient<Accounts>(caller, app.name, 'Accounts', {
  specs: { fetchUser: t.spec('fetch_user', [t.integer], t.result(user, t.literal('not_found'))) },
  idempotent: ['fetchUser'],
  timeout: 30_000,
})

const found = await accounts.fetchUser(1)
assert(found.ok)
assert.deepEqual([structName(found.value), found.value.name, found.value.balance], ['User', 'Ada', '4.50'])
assert.deepEqual(await accounts.fetchUser(2), { ok: false, error: 'not_found' })

await cluster.close()
