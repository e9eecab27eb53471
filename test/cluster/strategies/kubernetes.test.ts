/** @module-tag slow */
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { systemClock } from '../../../src/base/clock.ts'
import { type KubernetesOptions, kubernetes } from '../../../src/cluster/strategies/kubernetes.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import type { StrategyUnderTest } from '../../../src/testing/strategy-checks.ts'
import { makeCertificates } from '../../support/certificates.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeWithSecondLoopback } from '../../support/system.ts'
import { describeTools } from '../../support/tools.ts'
import { conform } from './conform.ts'
import { Follower } from './follower.ts'
import { KubeApi, pod, refuse, slice } from './kube-api.ts'

const A = 'app@10.0.0.1'
const B = 'app@10.0.0.2'
const C = 'app@10.0.0.3'
const self = 'app@10.0.0.9'
/** The service never lists it, so it does not count as a starting pod, which also finds the unready ones. */
const client = 'client@10.0.0.9'
const longWait = { timeout: 20_000 }
// The pauses between watches are short, and use real time here.
const clock = systemClock

/** Runs a strategy for the pods of a server. */
const pods = (api: KubeApi, more: Partial<KubernetesOptions> = {}): ReturnType<typeof kubernetes> =>
  kubernetes({
    selector: 'app=nodes',
    ipLookupMode: 'pods',
    server: api.url,
    serviceAccountPath: api.directory,
    ...more,
  })

const two = [pod('a', '10.0.0.1'), pod('b', '10.0.0.2')]

describeTools('kubernetes', ['openssl'], () => {
  const make = async (): Promise<StrategyUnderTest> => {
    const api = await KubeApi.open([...two, pod('self', '10.0.0.9')])
    return {
      strategy: pods(api),
      context: { self },
      nodes: [A, B],
      change() {
        api.delete('a')
        api.put(pod('c', '10.0.0.3'))
        return [B, C]
      },
      fail: () => api.stop(),
      recover: () => api.serve(),
      hang() {
        api.instead = () => {}
      },
      close: () => api[Symbol.asyncDispose](),
    }
  }
  conform(make, ['change', 'fail', 'recover', 'hang'])

  it('lists from the cache, watches from there with bookmarks, and finds all changes of pods', async () => {
    await using api = await KubeApi.open(two)
    await using node = new Follower(pods(api, { basename: 'app' }), { self: client })
    await node.sees(A, B)
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    expect(api.asked).toEqual([
      {
        path: '/api/v1/namespaces/apps/pods',
        query: { labelSelector: 'app=nodes', resourceVersion: '0' },
        token: 'token-1',
      },
      {
        path: '/api/v1/namespaces/apps/pods',
        query: {
          labelSelector: 'app=nodes',
          watch: 'true',
          allowWatchBookmarks: 'true',
          timeoutSeconds: expect.stringMatching(/^[3-6]\d$/),
          resourceVersion: '102',
        },
        token: 'token-1',
      },
    ])
    api.put(pod('c', undefined, { status: { phase: 'Pending' } }))
    api.put(pod('c', '10.0.0.3'))
    await node.sees(A, B, C)
    api.put(pod('b', '10.0.0.2', { metadata: { deletionTimestamp: '2026-01-01T00:00:00Z' } }))
    await node.sees(A, C)
    api.put(pod('a', '10.0.0.1', { status: { phase: 'Succeeded' } }))
    await node.sees(C)
    api.delete('c')
    await node.sees()
    expect(api.asked).toHaveLength(2)
    // Changes without an effect on the names cause no answer.
    expect(node.answers).toBe(5)
  })

  it('continues from the last bookmark after a watch has ended, without another list', async () => {
    await using api = await KubeApi.open(two)
    await using node = new Follower(pods(api), { self, clock })
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    api.bookmark()
    // Older versions are no longer available.
    api.forget()
    api.endWatches()
    await vi.waitFor(() => expect(api.asked).toHaveLength(3), longWait)
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    expect(api.asked[2]?.query).toMatchObject({ watch: 'true', resourceVersion: '112' })
    api.put(pod('c', '10.0.0.3'))
    await node.sees(A, B, C)
  })

  it.each([
    ['cut', (api: KubeApi) => api.cut()],
    [
      'cut within an object',
      async (api: KubeApi) => {
        api.say('{"type":"ADDED","object":{"metadata":{"na')
        await nextTurn()
        api.cut()
      },
    ],
    [
      'ended within an object',
      (api: KubeApi) => {
        api.say('{"type":"ADDED","obj')
        api.endWatches()
      },
    ],
  ])('continues after a watch was %s', async (_, cut) => {
    await using api = await KubeApi.open(two)
    await using node = new Follower(pods(api), { self, clock })
    await node.sees(A, B)
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    await cut(api)
    api.put(pod('c', '10.0.0.3'))
    await node.sees(A, B, C)
    expect(api.asked.filter(({ query }) => query.watch !== 'true')).toHaveLength(1)
  })

  it.each([
    ['in the stream', undefined],
    ['as the answer', 410],
  ])('lists again, bypassing the cache, if the resource version has expired (410, %s)', async (_, status) => {
    await using api = await KubeApi.open(two)
    api.page = 2
    await using node = new Follower(pods(api), { self, clock })
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    if (status !== undefined) {
      api.instead = (response) => {
        api.instead = undefined
        refuse(response, status, 'too old resource version')
      }
    }
    api.endWatches()
    api.delete('a')
    api.put(pod('c', '10.0.0.3'))
    api.put(pod('d', '10.0.0.4'))
    api.forget()
    await node.sees(B, C, 'app@10.0.0.4')
    const lists = api.asked.filter(({ query }) => query.watch !== 'true').map(({ query }) => query)
    expect(lists).toEqual([
      { labelSelector: 'app=nodes', resourceVersion: '0' },
      { labelSelector: 'app=nodes', limit: '500' },
      { labelSelector: 'app=nodes', limit: '500', continue: '2' },
    ])
    api.put(pod('e', '10.0.0.5'))
    await node.sees(B, C, 'app@10.0.0.4', 'app@10.0.0.5')
  })

  it.each([429, 503])('retries after the Retry-After delay of a %i response, and not earlier', async (status) => {
    await using api = await KubeApi.open(two)
    let wait = '2'
    api.instead = (response) => {
      response.setHeader('retry-after', wait)
      refuse(response, status, 'too many requests')
    }
    const strategy = pods(api)
    const node = new Follower(strategy, { self })
    await vi.waitFor(() => expect(node.clock.pending).toBe(2), longWait)
    node.clock.advance(1999)
    expect(api.asked).toHaveLength(1)
    wait = '60'
    node.clock.advance(1)
    // This delay is too long for one lookup, so the following lookups fail without sending a request.
    expect(await node.over).toMatchObject({ message: expect.stringContaining('too many requests') })
    const { clock } = node
    await using early = new Follower(strategy, { self, clock })
    expect(await early.over).toMatchObject({ message: expect.stringContaining('too many requests') })
    expect(api.asked).toHaveLength(2)
    api.instead = undefined
    clock.advance(60_000)
    await using late = new Follower(strategy, { self, clock })
    await late.sees(A, B)
  })

  it('resumes a watch after an overloaded server has refused it', async () => {
    await using api = await KubeApi.open(two)
    await using node = new Follower(pods(api), { self, clock })
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    api.instead = (response) => {
      api.instead = undefined
      response.setHeader('retry-after', new Date().toUTCString())
      refuse(response, 429, 'too many requests')
    }
    api.endWatches()
    api.put(pod('c', '10.0.0.3'))
    await node.sees(A, B, C)
    expect(api.asked.filter(({ query }) => query.watch !== 'true')).toHaveLength(1)
  })

  it('lists without pagination if the continue token has expired', async () => {
    await using api = await KubeApi.open(two)
    await using node = new Follower(pods(api), { self, clock })
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    api.page = 1
    api.put(pod('c', '10.0.0.3'))
    api.forget()
    const { length } = api.asked
    api.expireLists = true
    api.cut()
    api.delete('a')
    api.forget()
    await node.sees(B, C)
    const lists = api.asked.slice(length).filter(({ query }) => query.watch !== 'true')
    expect(lists.map(({ query }) => query)).toEqual([
      { labelSelector: 'app=nodes', limit: '500' },
      { labelSelector: 'app=nodes', limit: '500', continue: '1' },
      { labelSelector: 'app=nodes' },
    ])
  })

  it('notices within about a minute that the connection of a watch is dead, and resumes the watch', async () => {
    await using api = await KubeApi.open(two)
    await using node = new Follower(pods(api), { self })
    await node.sees(A, B)
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    // An event proves that the watch has started for the client too. Until then, the clock would time out its request.
    api.delete('b')
    await node.sees(A)
    // No data arrives, not even the end of the watch.
    api.deafen()
    api.put(pod('c', '10.0.0.3'))
    node.clock.advance(65_000)
    await vi.waitFor(() => {
      node.clock.advance(100)
      expect(api.asked).toHaveLength(3)
    }, longWait)
    expect(api.asked[2]?.query).toMatchObject({ watch: 'true', resourceVersion: '103' })
    await node.sees(A, C)
  })

  it('reads the token for each request', async () => {
    await using api = await KubeApi.open(two)
    await using node = new Follower(pods(api), { self, clock })
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    api.token = 'token-2'
    api.write({ token: 'token-2\n' })
    api.endWatches()
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    expect(api.asked.at(-1)).toMatchObject({ token: 'token-2', query: { watch: 'true' } })
    expect(node.names).toEqual([A, B])
  })

  it('retries if the token was rotated during the request, but not after other rejections', async () => {
    await using api = await KubeApi.open(two)
    api.token = 'token-2'
    api.instead = (response) => {
      api.instead = undefined
      api.write({ token: 'token-2' })
      refuse(response, 401, 'Unauthorized')
    }
    await using node = new Follower(pods(api), { self })
    await node.sees(A, B)
    expect(api.asked.slice(0, 2).map(({ token }) => token)).toEqual(['token-1', 'token-2'])
    api.token = 'token-3'
    const asked = api.asked.length
    await using other = new Follower(pods(api), { self })
    expect(await other.over).toMatchObject({
      code: 'ERR_DISCOVERY',
      message: 'the API server answered 401 Unauthorized: Unauthorized',
    })
    expect(api.asked.slice(asked).filter(({ query }) => query.watch === undefined)).toHaveLength(1)
  })

  it('reports a missing permission, and does not treat it as an empty cluster', async () => {
    await using api = await KubeApi.open(two)
    const message = 'pods is forbidden: User "system:serviceaccount:apps:default" cannot list resource "pods"'
    api.instead = (response) => refuse(response, 403, message)
    await using node = new Follower(pods(api), { self })
    expect(await node.over).toMatchObject({ message: `the API server answered 403 Forbidden: ${message}`, status: 403 })
    expect(node.answers).toBe(0)
  })

  it.each([
    ['500', (api: KubeApi) => (api.instead = (response) => response.writeHead(500).end('oh no')), 'answered 500'],
    ['an empty message', (api: KubeApi) => (api.instead = (response) => refuse(response, 500, '')), /Server Error$/],
    ['no JSON', (api: KubeApi) => (api.instead = (response) => response.end('<html>')), 'invalid JSON'],
    ['no list', (api: KubeApi) => (api.instead = (response) => response.end('{"items":{}}')), 'did not return a list'],
    ['null', (api: KubeApi) => (api.instead = (response) => response.end('null')), 'did not return a list'],
    [
      'half an answer',
      (api: KubeApi) =>
        (api.instead = (response) => {
          response.writeHead(200, { 'content-length': '1000' })
          response.write('{"items":[', () => api.cut())
        }),
      'closed the connection during its reply',
    ],
    ['a cut connection', (api: KubeApi) => (api.instead = () => api.cut()), /socket hang up|ECONNRESET/],
  ])('fails with %s instead of a list', async (_, spoil, complaint) => {
    await using api = await KubeApi.open(two)
    spoil(api)
    await using node = new Follower(pods(api), { self })
    const error = (await node.over) as Error
    expect(error).toMatchObject({ code: 'ERR_DISCOVERY' })
    expect(error.message).toMatch(complaint)
    expect(node.answers).toBe(0)
  })

  it.each([
    ['no JSON', 'what is this\n', 'invalid JSON'],
    ['an error', '{"type":"ERROR","object":{"code":500,"message":"etcd is away"}}\n', 'etcd is away'],
  ])('fails if a watch sends %s', async (_, line, complaint) => {
    await using api = await KubeApi.open(two)
    await using node = new Follower(pods(api), { self })
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    api.say(line)
    expect(await node.over).toMatchObject({ code: 'ERR_DISCOVERY', message: expect.stringContaining(complaint) })
    expect(node.names).toEqual([A, B])
  })

  it('ignores invalid events', async () => {
    await using api = await KubeApi.open(two)
    await using node = new Follower(pods(api), { self })
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    for (const object of [null, 5, [], {}, { metadata: 5 }, { metadata: { name: 5 } }]) {
      for (const type of ['ADDED', 'MODIFIED', 'DELETED', 'BOOKMARK', 'NEWS', null]) {
        api.say(`${JSON.stringify({ type, object })}\n`)
      }
    }
    api.say('null\n5\n[]\n\n')
    for (const more of [
      { spec: null },
      { status: { podIPs: 5 } },
      { status: { podIP: 5, podIPs: [null, { ip: {} }] } },
    ]) {
      api.put({ ...pod('odd', undefined), ...more })
    }
    api.put(pod('c', '10.0.0.3'))
    await node.sees(A, B, C)
  })

  it('times out if a list does not arrive, or a watch is silent', async () => {
    await using api = await KubeApi.open(two)
    api.instead = (response) => void response.writeHead(200).flushHeaders()
    await using list = new Follower(pods(api), { self })
    await vi.waitFor(() => expect(api.asked).toHaveLength(1), longWait)
    list.clock.advance(30_000)
    expect(await list.over).toMatchObject({ code: 'ERR_TIMEOUT' })
    api.instead = undefined
    await using watch = new Follower(pods(api), { self })
    await watch.sees(A, B)
    await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    api.instead = () => {}
    api.endWatches()
    await vi.waitFor(() => {
      watch.clock.advance(100)
      expect(api.asked).toHaveLength(4)
    }, longWait)
    watch.clock.advance(30_000)
    expect(await watch.over).toMatchObject({ code: 'ERR_TIMEOUT' })
  })

  it('rejects a server whose certificate is from a different CA', async () => {
    await using api = await KubeApi.open(two)
    api.write({ 'ca.crt': makeCertificates().ca })
    await using node = new Follower(pods(api), { self })
    expect(await node.over).toMatchObject({ code: 'ERR_DISCOVERY', message: expect.stringContaining('certificate') })
    expect(api.asked).toEqual([])
  })

  describeWithSecondLoopback(() => {
    it('rejects a server whose certificate is for a different name', async () => {
      await using api = await KubeApi.open(two, '127.0.0.2')
      await using node = new Follower(pods(api), { self })
      expect(await node.over).toMatchObject({ code: 'ERR_DISCOVERY', message: expect.stringContaining('altnames') })
      expect(api.asked).toEqual([])
    })
  })

  it('leaves no connection behind', async () => {
    await using api = await KubeApi.open(two)
    {
      await using node = new Follower(pods(api), { self })
      await node.sees(A, B)
      await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
    }
    await vi.waitFor(() => expect(api.connections).toBe(0), longWait)
  })

  describe('in a pod', () => {
    afterEach(() => {
      vi.unstubAllEnvs()
    })

    it("reads the server's address from the environment", async () => {
      await using api = await KubeApi.open(two)
      vi.stubEnv('KUBERNETES_SERVICE_HOST', '127.0.0.1')
      vi.stubEnv('KUBERNETES_SERVICE_PORT', new URL(api.url).port)
      const strategy = kubernetes({ selector: 'app=nodes', ipLookupMode: 'pods', serviceAccountPath: api.directory })
      await using node = new Follower(strategy, { self })
      await node.sees(A, B)
    })

    it('reports a missing server address or service account', async () => {
      vi.stubEnv('KUBERNETES_SERVICE_HOST', '')
      await using nowhere = new Follower(kubernetes({ selector: 'a=b' }), { self })
      expect(await nowhere.over).toMatchObject({ message: expect.stringContaining('not running in a Kubernetes pod') })
      vi.stubEnv('KUBERNETES_SERVICE_HOST', '127.0.0.1')
      await using unaccounted = new Follower(kubernetes({ selector: 'a=b', serviceAccountPath: '/nowhere' }), { self })
      expect(await unaccounted.over).toMatchObject({ message: expect.stringMatching(/^\/nowhere\/.*: ENOENT/) })
    })
  })

  describe('outside the cluster', () => {
    /** A kubeconfig with two contexts, the second of which leads to the server. */
    const write = (api: KubeApi, user: object, more: object = {}): string => {
      const cluster = { server: api.url, 'certificate-authority-data': Buffer.from(api.ca).toString('base64'), ...more }
      const config = {
        apiVersion: 'v1',
        kind: 'Config',
        'current-context': 'elsewhere',
        clusters: [{ name: 'here', cluster }],
        users: [{ name: 'me', user }],
        contexts: [
          { name: 'elsewhere', context: { cluster: 'gone', user: 'me' } },
          { name: 'here', context: { cluster: 'here', user: 'me', namespace: 'team' } },
        ],
      }
      const file = join(api.directory, 'kubeconfig')
      // JSON is valid YAML.
      writeFileSync(file, JSON.stringify(config))
      return file
    }
    const outside = (kubeconfig: string | true, more: Partial<KubernetesOptions> = {}): ReturnType<typeof kubernetes> =>
      kubernetes({ selector: 'app=nodes', ipLookupMode: 'pods', kubeconfig, context: 'here', ...more })

    afterEach(() => {
      vi.unstubAllEnvs()
    })

    it('uses a kubeconfig file, its context and its namespace', async () => {
      await using api = await KubeApi.open(two)
      await using node = new Follower(outside(write(api, { token: 'token-1' })), { self })
      await node.sees(A, B)
      await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
      expect(api.asked[0]).toMatchObject({ path: '/api/v1/namespaces/team/pods', token: 'token-1' })
      api.put(pod('c', '10.0.0.3'))
      await node.sees(A, B, C)
    })

    it('uses KUBECONFIG, and runs the command that returns the token', async () => {
      await using api = await KubeApi.open(two)
      const status = { token: 'token-1' }
      const credential = { apiVersion: 'client.authentication.k8s.io/v1', kind: 'ExecCredential', status }
      const args = ['-e', `console.log(${JSON.stringify(JSON.stringify(credential))})`]
      const exec = { apiVersion: credential.apiVersion, command: process.execPath, args, interactiveMode: 'Never' }
      vi.stubEnv('KUBECONFIG', write(api, { exec }))
      await using node = new Follower(outside(true), { self })
      await node.sees(A, B)
    })

    it("verifies the server's certificate", async () => {
      await using api = await KubeApi.open(two)
      const other = { 'certificate-authority-data': Buffer.from(makeCertificates().ca).toString('base64') }
      await using node = new Follower(outside(write(api, { token: 'token-1' }, other)), { self })
      expect(await node.over).toMatchObject({ message: expect.stringContaining('certificate') })
      expect(api.asked).toEqual([])
    })

    it('reports the problem with the file', async () => {
      await using api = await KubeApi.open(two)
      const file = write(api, { token: 'token-1' })
      const why = async (strategy: ReturnType<typeof kubernetes>): Promise<unknown> => {
        await using node = new Follower(strategy, { self })
        return await node.over
      }
      expect(await why(outside('/nowhere/kubeconfig'))).toMatchObject({ message: expect.stringContaining('ENOENT') })
      expect(await why(outside(file, { context: 'elsewhere' }))).toMatchObject({
        message: 'kubeconfig has no context "elsewhere" with a cluster',
      })
      expect(await why(outside(file, { context: 'nobody' }))).toMatchObject({
        message: 'kubeconfig has no context "nobody" with a cluster',
      })
      const plain = write(api, { token: 'token-1' }, { server: 'http://127.0.0.1:8001' })
      expect(await why(outside(plain))).toMatchObject({
        message: 'kubeconfig: http://127.0.0.1:8001 is not an HTTPS URL',
      })
    })
  })

  describe('with endpoint slices', () => {
    const endpoint = (ip: string, more: object = {}): Record<string, unknown> => ({ addresses: [ip], ...more })
    const endpoints = (api: KubeApi, more: Partial<KubernetesOptions> = {}): ReturnType<typeof kubernetes> =>
      kubernetes({ service: 'nodes', server: api.url, serviceAccountPath: api.directory, ...more })

    describe('while a pod starts', () => {
      const self = 'app@127.0.0.9'
      const unready = (ip: string) => endpoint(ip, { conditions: { ready: false } })
      const published = (ip: string) => endpoint(ip, { conditions: { ready: true, serving: false } })
      const terminating = (ip: string) => endpoint(ip, { conditions: { serving: true, terminating: true } })

      it('finds terminating endpoints until a published pod is serving', async () => {
        await using api = await KubeApi.open([slice('nodes', [terminating('127.0.0.1'), published('127.0.0.9')])])
        await using node = new Follower(endpoints(api), { self }, { reportSelf: vi.fn() })
        await node.sees('app@127.0.0.1', self)

        api.put(slice('nodes', [terminating('127.0.0.1'), endpoint('127.0.0.9')]))
        await node.sees(self)
      })

      it('finds all endpoints, but only until the pod has been ready', async () => {
        const others = [
          unready('127.0.0.1'),
          endpoint('127.0.0.2', { conditions: { ready: false, terminating: true } }),
        ]
        await using api = await KubeApi.open([slice('others', others)])
        const reportSelf = vi.fn()
        await using node = new Follower(endpoints(api), { self }, { reportSelf })
        await node.sees('app@127.0.0.1', 'app@127.0.0.2')
        expect(reportSelf).toHaveBeenLastCalledWith(false)

        api.put(slice('own', [unready('127.0.0.9')]))
        await node.sees('app@127.0.0.1', 'app@127.0.0.2', self)
        expect(reportSelf).toHaveBeenLastCalledWith(true)

        api.put(slice('own', [endpoint('127.0.0.9')]))
        await node.sees(self)
        api.put(slice('own', [unready('127.0.0.9')]))
        await node.sees()
      })

      it('finds terminating pods by their labels, until the pod is ready', async () => {
        const metadata = { deletionTimestamp: '2026-01-01T00:00:00Z' }
        await using api = await KubeApi.open([pod('old', '127.0.0.1', { metadata }), pod('own', '127.0.0.9')])
        await using node = new Follower(pods(api), { self }, { reportSelf: vi.fn() })
        await node.sees('app@127.0.0.1', self)

        api.put(pod('own', '127.0.0.9', { status: { conditions: [{ type: 'Ready', status: 'True' }] } }))
        await node.sees(self)
      })

      it.each([
        ['pods', pods, pod('own', '127.0.0.9')],
        ['endpoints', endpoints, slice('own', [unready('127.0.0.9')])],
      ])('doubts a list of %s until it has this pod', async (_name, strategy, own) => {
        await using api = await KubeApi.open([])
        await using cluster = await Cluster.create()
        const node = await cluster.start('app', { name: self, topologies: { k8s: { strategy: strategy(api) } } })
        const { bootstrap } = internalsOf(node).initialDiscovery
        await vi.waitFor(() => expect(bootstrap.doubt(true)).toContain('finds no node'), longWait)

        api.put(own)
        await vi.waitFor(() => expect(bootstrap.doubt(true)).toBeUndefined(), longWait)
      })
    })

    it('finds the ready pods in all slices of a service', async () => {
      await using api = await KubeApi.open([
        slice('nodes-1', [endpoint('10.0.0.1', { conditions: { ready: true } }), endpoint('10.0.0.2')]),
        slice('nodes-2', [
          endpoint('10.0.0.3', { conditions: { ready: true, serving: true, terminating: false } }),
          endpoint('10.0.0.4', { conditions: { ready: false } }),
          endpoint('10.0.0.5', { conditions: { ready: true, terminating: true } }),
        ]),
      ])
      const strategy = endpoints(api, { selector: 'tier=back', namespace: 'other', basename: 'app' })
      await using node = new Follower(strategy, { self: client })
      await node.sees(A, B, C)
      expect(api.asked[0]).toMatchObject({
        path: '/apis/discovery.k8s.io/v1/namespaces/other/endpointslices',
        query: { labelSelector: 'tier=back,kubernetes.io/service-name=nodes' },
      })
      api.put(slice('nodes-1', [endpoint('10.0.0.2')]))
      await node.sees(B, C)
      api.delete('nodes-2')
      await node.sees(B)
    })

    it.each([
      ['app@10.0.0.9', ['app@10.0.0.1', 'app@10.0.0.2']],
      ['app@fd00::9', ['app@fd00::1', 'app@fd00::2']],
    ])('names pods with two addresses after the same family as %s', async (name, names) => {
      await using api = await KubeApi.open([
        slice('nodes-4', [endpoint('10.0.0.1'), endpoint('10.0.0.2')]),
        slice('nodes-6', [endpoint('fd00::1'), endpoint('fd00::2')], 'IPv6'),
      ])
      await using node = new Follower(endpoints(api), { self: name })
      await node.sees(...names)
    })

    it('makes only requests that the role in docs/clusters/discovery.md allows', async () => {
      const page = readFileSync(new URL('../../../docs/clusters/discovery.md', import.meta.url), 'utf8')
      const list = (name: string): string[] =>
        JSON.parse((new RegExp(`${name}: (\\[.*\\])`).exec(page)?.[1] ?? '').replaceAll("'", '"'))
      await using api = await KubeApi.open([slice('nodes-1', [endpoint('10.0.0.1')])])
      await using node = new Follower(endpoints(api), { self })
      await node.sees(A)
      await vi.waitFor(() => expect(api.watches).toBe(1), longWait)
      const [group] = list('apiGroups')
      const [resource] = list('resources')
      expect(new Set(api.asked.map(({ path }) => path))).toEqual(
        new Set([`/apis/${group}/v1/namespaces/apps/${resource}`]),
      )
      expect(list('verbs')).toEqual(['list', 'watch'])
    })

    it('names pods after their host name or address, with a basename and a port', async () => {
      await using api = await KubeApi.open([
        slice('nodes-1', [endpoint('10.0.0.1', { hostname: 'app-0' }), endpoint('10.0.0.2', { hostname: 'app-1' })]),
      ])
      await using byHost = new Follower(endpoints(api, { mode: 'hostname', basename: 'beam', port: 9100 }))
      await byHost.sees('beam@app-0.nodes.apps.svc.cluster.local', 'beam@app-1.nodes.apps.svc.cluster.local')
      expect(byHost.nodes[0]).toEqual({ name: 'beam@app-0.nodes.apps.svc.cluster.local', port: 9100 })
      await using byDns = new Follower(endpoints(api, { mode: 'dns', clusterDomain: 'k8s.example.com' }))
      await byDns.sees('self@10-0-0-1.apps.pod.k8s.example.com', 'self@10-0-0-2.apps.pod.k8s.example.com')
    })

    it('warns once about pods without a host name', async () => {
      await using api = await KubeApi.open([slice('nodes-1', [endpoint('10.0.0.1'), endpoint('10.0.0.2')])])
      await using node = new Follower(endpoints(api, { mode: 'hostname' }))
      await node.sees()
      api.put(slice('nodes-1', [endpoint('10.0.0.1'), endpoint('10.0.0.2', { hostname: 'app-1' })]))
      await node.sees('self@app-1.nodes.apps.svc.cluster.local')
      expect(node.log.messages('warn')).toEqual([expect.stringContaining('ignored 2 pods without a name')])
    })
  })

  it('names pods after host name and subdomain', async () => {
    await using api = await KubeApi.open([
      pod('app-0', '10.0.0.1', { spec: { hostname: 'app-0', subdomain: 'nodes' } }),
      pod('other', '10.0.0.2'),
    ])
    await using node = new Follower(pods(api, { mode: 'hostname' }))
    await node.sees('self@app-0.nodes.apps.svc.cluster.local')
  })

  it('connects nodes, and keeps them connected while the API server is down', async () => {
    await using api = await KubeApi.open()
    await using cluster = await Cluster.create()
    const topologies = { pods: { strategy: pods(api, { basename: 'a' }), interval: 50 } }
    const a = await cluster.start('a', { mesh: false, topologies })
    await cluster.start('b', { mesh: false })
    a.topology('pods').update({
      strategy: pods(api),
      mapName: (name) => name.replace(/^a@10\.0\.0\.2$/, 'b@127.0.0.1'),
    })
    api.put(pod('b', '10.0.0.2'))
    await a.ready({ nodes: 1, timeout: 25_000 })
    const failed = once(a.topology('pods'), 'discovery-failed')
    await api.stop()
    await failed
    expect(a.topology('pods').nodes()).toEqual(['b@127.0.0.1'])
    const refreshed = once(a.topology('pods'), 'refreshed')
    await api.serve()
    await refreshed
    expect(a.nodes()).toEqual(['b@127.0.0.1'])
  })
})

describe('the kubernetes options', () => {
  const ok = { selector: 'a=b' }
  it.each([
    [null],
    [{}],
    [{ selector: '' }],
    [{ service: 'x', ipLookupMode: 'pods' }],
    [{ ...ok, mode: 'fqdn' }],
    [{ ...ok, ipLookupMode: 'nodes' }],
    [{ ...ok, namespace: '../x' }],
    [{ ...ok, service: 'a b' }],
    [{ ...ok, basename: 'a@b' }],
    [{ ...ok, port: 0 }],
    [{ ...ok, server: 'http://x' }],
    [{ ...ok, server: 'x' }],
    [{ ...ok, context: 'x' }],
    [{ ...ok, kubeconfig: '' }],
    [{ ...ok, kubeconfig: true, server: 'https://x' }],
    [{ ...ok, polling_interval: 5 }],
  ])('are rejected: %j', (options) => {
    expect(() => kubernetes(options as never)).toThrow(expect.objectContaining({ code: 'ERR_INVALID_OPTION' }))
  })
})
