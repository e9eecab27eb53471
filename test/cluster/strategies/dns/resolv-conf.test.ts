import { describe, expect, it } from 'vitest'
import { candidates, parseResolvConf, readResolverRules } from '../../../../src/cluster/strategies/dns-lookup.ts'

const KUBERNETES = `search shop.svc.cluster.local svc.cluster.local cluster.local
nameserver 10.96.0.10
options ndots:5
`

describe('the search domains of resolv.conf', () => {
  it('are read from a typical Kubernetes pod configuration', () => {
    expect(parseResolvConf(KUBERNETES, 'pod.example.com')).toMatchObject({
      search: ['shop.svc.cluster.local', 'svc.cluster.local', 'cluster.local'],
      ndots: 5,
    })
  })

  it.each([
    ['', [], 1],
    ['nameserver 1.1.1.1', [], 1],
    ['domain example.com', ['example.com'], 1],
    ['domain a.test\nsearch b.test c.test.', ['b.test', 'c.test'], 1],
    ['search b.test\ndomain a.test', ['a.test'], 1],
    ['  search\ta.test # home\n; search b.test', ['a.test'], 1],
    ['search . a.test', ['.', 'a.test'], 1],
    ['options rotate ndots:2 timeout:1\r\nsearch a.test\r', ['a.test'], 2],
    ['options ndots:99', [], 15],
    ['options ndots:x', [], 1],
    [`search ${'a.test '.repeat(100)}`, Array.from({ length: 32 }, () => 'a.test'), 1],
  ])('are read from %j', (text, search, ndots) => {
    expect(parseResolvConf(text)).toMatchObject({ search, ndots })
  })

  it('default to the domain of the host name', () => {
    expect(parseResolvConf('nameserver 1.1.1.1', 'pod.example.com').search).toEqual(['example.com'])
    expect(parseResolvConf('', 'pod').search).toEqual([])
  })

  it('are returned with the options for servers', () => {
    expect(parseResolvConf('')).toMatchObject({
      serverWaitMs: 1000,
      attempts: 2,
      rotate: false,
      topLevel: true,
      aaaa: true,
    })
    const text = 'options timeout:30 rotate attempts:9\noptions no-tld-query no-aaaa'
    expect(parseResolvConf(text)).toMatchObject({
      serverWaitMs: 1000,
      attempts: 5,
      rotate: true,
      topLevel: false,
      aaaa: false,
    })
  })

  it('can be changed by environment variables', async () => {
    const { signal } = new AbortController()
    const env = { LOCALDOMAIN: 'a.test b.test', RES_OPTIONS: 'ndots:3 attempts:1' }
    const rules = await readResolverRules(signal, { file: '/nowhere/resolv.conf', env })
    expect(rules).toMatchObject({ search: ['a.test', 'b.test'], ndots: 3, attempts: 1 })
  })

  it('are empty without the file', async () => {
    const { signal } = new AbortController()
    const rules = await readResolverRules(signal, { file: '/nowhere/resolv.conf', host: 'pod', env: {} })
    expect(rules).toMatchObject({ search: [], ndots: 1 })
  })
})

describe('the candidates of a name', () => {
  const rules = parseResolvConf(KUBERNETES)

  it('a name with few dots is first tried with search domains', () => {
    expect(candidates('app.shop', rules)).toEqual([
      'app.shop.shop.svc.cluster.local',
      'app.shop.svc.cluster.local',
      'app.shop.cluster.local',
      'app.shop',
    ])
  })

  it('a name with enough dots is first tried unchanged', () => {
    expect(candidates('app.shop', parseResolvConf('search test'))).toEqual(['app.shop', 'app.shop.test'])
  })

  it('a name is tried unchanged at the position of the root domain, and only once', () => {
    expect(candidates('app', parseResolvConf('search a . b'))).toEqual(['app.a', 'app', 'app.b'])
  })

  it('a name without dots is not tried unchanged with no-tld-query', () => {
    const rules = parseResolvConf('search a\noptions no-tld-query')
    expect([candidates('app', rules), candidates('app.b', rules)]).toEqual([['app.a'], ['app.b', 'app.b.a']])
  })

  it('a name with a trailing dot is fully qualified', () => {
    expect(candidates('app.shop.', rules)).toEqual(['app.shop'])
  })
})
