import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { defaultLimits, type Limits } from '../../src/base/limits.ts'
import { isTestOf } from './test-titles.ts'

type Proof = readonly [file: string, title: string]

/** A test that exceeds each limit. */
const crossings: { readonly [limit in keyof Limits]: Proof } = {
  frameBytes: ['fault/frames', 'a length of 4 GiB closes only that link'],
  handshakeBytes: ['fault/handshake', 'of 64 KiB closes its connection and logs one line with the reason'],
  termDepth: ['erlang/term/hostile', 'accepts terms up to the depth limit and no deeper'],
  termCount: ['erlang/term/hostile', 'counts the parts of a term, including bytes in lists and empty containers'],
  inflatedBytes: ['erlang/term/hostile', 'never decompresses beyond the declared size or the limit'],
  fragmentedBytes: [
    'erlang/peers/large-messages',
    'a message that is too large for this node is discarded, its caller is told, and the link stays up',
  ],
  fragmentSequences: ['fault/fragments', 'of too many messages close the link'],
  pendingHandshakes: ['fault/handshake', 'succeeds despite any number of idle connections'],
  failedHandshakes: ['fault/crowd', 'from one address do not affect other peers or leak the cookie'],
  mailboxMessages: ['erlang/process/process', 'ends with mailbox_overflow when its mailbox is full, said once'],
  mailboxBytes: ['fault/ties', 'trapped exit signals count toward the mailbox limit by their size'],
  peerTies: ['fault/ties', 'a peer that exceeds its limit for links is disconnected'],
  linkHighWater: [
    'fault/slow-reader',
    'a peer that stops reading stalls only its own link, within the limits, and loses nothing when it resumes',
  ],
  linkMax: [
    'erlang/link/link-sender',
    'refuses messages above the hard limit and queues nothing, but always accepts signals that must fire',
  ],
  spawnedPerPeer: [
    'erlang/kernel/rpc/hostile',
    'beyond the limit is rejected with system_limit, even if processes are killed while their functions keep running',
  ],
  callMetaBytes: ['calls/context/interceptors', 'fails the call if it exceeds the limit of either node'],
  dialQueue: ['node/local-node', 'is limited by limits.dialQueue'],
  topologyNames: ['cluster/topology', 'that returns an endless answer is stopped at the limit, and no node is lost'],
  epmdConnections: [
    'erlang/epmd/server',
    '2,000 silent connections only displace each other, and no registered name or request',
  ],
  keyAtoms: ['erlang/link/atom-cache', 'count object keys separately, and suggest an alternative'],
  peerAtoms: ['erlang/link/atom-cache', 'count an atom once, and name the limit and the last atom'],
  globalEntries: [
    'erlang/kernel/global/requests',
    'names and locks are limited: further names are ignored, further locks refused',
  ],
  pgMembers: ['erlang/kernel/pg/peer-scope', 'keeps no more members of a peer than the limit, and warns once'],
  functionBytes: ['store/functions/source-checker', 'is refused if it is nested too deeply, or has too many bytes'],
  storeRequests: ['engines/embedded/hostile', 'limits the uncommitted writes of one node'],
  storeRequestBytes: ['engines/embedded/hostile', 'limits the uncommitted bytes of writes of one node'],
  storeLeases: ['engines/embedded/hostile', 'limits the leases of one node'],
  actors: ['actors/limits', 'starts actors on other hosts when one is full, and fails when all are'],
  actorMailbox: ['actors/limits', 'rejects calls beyond the mailbox limit, and runs the others in order'],
  actorWriteBytes: [
    'actors/storage/storage',
    'rejects invalid keys, writes outside a turn, and too many writes in one turn',
  ],
  actorBackgroundTasks: ['actors/tasks/tasks', 'wait for a free slot, without holding up foreground tasks'],
  actorStateBytes: ['actors/limits', 'rolls back a change that makes the state too large'],
  connectionMessageBytes: ['actors/connections/connections', 'close a client that sends too large a message'],
  connectionReceiveBytes: [
    'actors/connections/connections',
    'close a client that floods, and let others pass its backlog',
  ],
  connectionSendBytes: ['actors/connections/connections', 'close a client that does not read'],
  connectionDataBytes: ['actors/connections/connections', 'roll back a change that makes its data too large'],
}

/** Tests of the limits that are not options, by their rows on the page. */
const fixed: Readonly<Record<string, Proof | 'own' | 'many'>> = {
  'Key, including its namespace': ['store/store', 'refuse an invalid key: %j'],
  'Value or batch': ['engines/embedded/embedded-engine', 'refuses a write that is too large for a link'],
  'Elements and fields in a value': [
    'store/values/value-limits',
    'is rejected if its value could not be read back, or is too large, and the key keeps its value',
  ],
  // Only the application itself can reach these limits; peers hit their own limits first.
  'Pending writes per process': 'own',
  'Pending updates, service calls and computations': [
    'store/values/bursts',
    'a burst of %s calls is cut off before it fills the heap',
  ],
  Job: ['adapters/bullmq/nodes', 'reject conflicting options and oversized data'],
  'Flow, added atomically': [
    'adapters/bullmq/redis-parity',
    'add a large flow atomically, and reject one beyond the limit',
  ],
  'Job id': ['adapters/bullmq/queues/adding', 'rejects an id that is too long for a key'],
  'Log row': ['adapters/bullmq/queues/changing', 'rejects a log row that is too long'],
  // Only many peers together can reach these limits, each staying within its own.
  'Uncommitted writes': 'many',
  'Concurrent computations in the cluster': 'many',
  'Follower lag': ['engines/embedded/replication/raft/following', 'trims its log even if its disk has failed'],
  'Remembered clients': [
    'engines/embedded/replication/log/bounds',
    'only the 10,000 most recently used client sessions are kept',
  ],
  'Remembered loader changes': [
    'engines/embedded/replication/log/bounds',
    'a version vector keeps the latest 4,096 terms',
  ],
  'Unread keys per watch': ['store/store', 'throws if too many changes were not read'],
  "Unread `keep: 'used'` fetches": [
    'engines/embedded/hostile',
    'sends only some values at once to a node that requests many and reads none',
  ],
  'Watches through `GenServer.call`': [
    'store/values/watches',
    'other processes can have 10,000 watches of a store, and the next one gets an error',
  ],
  'Retained topics': ['pubsub/retained', 'refuse a 1,001st topic until one is cleared, with %o'],
  'Encoded size of all retained values': ['pubsub/retained', 'refuse a value beyond 16 MiB'],
  "Unread items in a node's iterators: subscriptions, `presence.watch`, monitors and `events()`": [
    'base/queue',
    'fail the fullest when their budget is used up, which makes room for the others',
  ],
  'Unread messages in a subscription with `overflow`': [
    'pubsub/pubsub',
    'drops the newest message, the oldest, or closes when its buffer is full',
  ],
  'Unread items': ['calls/streams/read-ahead', 'stays within $options, however fast its reader is'],
  'Unread bytes': ['calls/streams/read-ahead', 'stays within $options, however fast its reader is'],
  Viewers: ['observe/http/security', 'cap the number of viewers, and ask additional viewers to retry later'],
  'Time without using a session': ['observe/http/sessions', 'expires 12 hours after its last request for %s'],
  'Buffer per viewer': [
    'observe/http/streams',
    'has a bounded buffer and gets only the latest of what it missed, while other viewers get everything',
  ],
  'Other connections': ['observe/http/security', 'reject long headers, and connections above the maximum'],
  'Request headers, body': ['observe/http/security', 'reject long headers, and connections above the maximum'],
  'Time for headers, request': ['observe/http/security', 'close connections without a complete request'],
  'Idle time': ['observe/http/security', 'close connections whose client does not read the response'],
  'Wrong tokens per address': [
    'observe/http/security',
    'can be wrong ten times a minute per address, and each time is logged',
  ],
  "Searching or sorting a store's keys": [
    'observe/search-limits',
    'when its time for a store is up, but finds an exact name',
  ],
  "Searching a node's topics": ['observe/search-limits', 'beyond 100,000 topics'],
  "Searching a node's processes": ['observe/search-limits', 'beyond 20,000 processes'],
  'Peers with separate metrics': [
    'observe/http/metrics',
    'cover at most two hundred peers, and the rest are aggregated',
  ],
}

const page = readFileSync(new URL('../../docs/reference/limits.md', import.meta.url), 'utf8')
const tables = page.split(/\n\n/).filter((part) => part.startsWith('| '))
const rowsOf = (table: string | undefined): string[] =>
  (table ?? '')
    .split('\n')
    .slice(2)
    .flatMap((row) => row.slice(2).split(' | ')[0] ?? [])

describe('docs/reference/limits.md', () => {
  const [_sizingGuidelines, options, ...rest] = tables
  const others = rest.filter((table) => !table.includes('| Outside the heap |'))

  it('has exactly one row for each configurable limit', () => {
    expect(rowsOf(options)).toEqual(Object.keys(defaultLimits).map((name) => `\`${name}\``))
  })

  it('has exactly one row for each fixed limit', () => {
    expect(others.flatMap(rowsOf).sort()).toEqual(Object.keys(fixed).sort())
  })
})

describe('a test exceeds', () => {
  const proofs = [...Object.entries(crossings), ...Object.entries(fixed)].flatMap(([limit, proof]) =>
    typeof proof === 'string' ? [] : [[limit, ...proof] as const],
  )

  it.each(proofs)('%s', (_limit, file, title) => {
    expect(isTestOf(`test/${file}.test.ts`, title), `test/${file}.test.ts has no test "${title}"`).toBe(true)
  })
})
