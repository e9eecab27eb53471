import type { ComponentChildren } from 'preact'
import type { NodeView } from '../../../../src/observe/schema/view.ts'
import { formatBytes, formatCount, formatMs, formatPercent, shortName } from '../../ui/format.ts'
import { Clock, Since } from '../../ui/times.tsx'

type Fact = readonly [title: string, value: ComponentChildren]

/** A node's details, in groups. Unknown values are omitted. */
export function NodeFacts({ node }: { readonly node: NodeView }) {
  return (
    <div class="cards">
      <Facts title="Runtime" facts={runtimeFacts(node)} />
      <Facts title="Load" facts={loadFacts(node)} />
      <Facts title="Memory" facts={memoryFacts(node)} />
      <Facts title="Machine" facts={resourceFacts(node)} />
      <Facts title="Network" facts={networkFacts(node)} />
    </div>
  )
}

function Facts({ title, facts }: { readonly title: string; readonly facts: readonly Fact[] }) {
  if (facts.length === 0) return null

  return (
    <section class="card" aria-label={title}>
      <h3>{title}</h3>
      <dl class="facts">
        {facts.map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd class="wrap-anywhere">{value}</dd>
          </div>
        ))}
      </dl>
    </section>
  )
}

function runtimeFacts({ versions, os, startedAt, creation }: NodeView): Fact[] {
  const facts: Fact[] = Object.entries(versions).map(([name, version]) => [name, <code key={name}>{version}</code>])
  if (os !== null) {
    facts.push(['system', `${os.platform} ${os.release}, ${os.arch}`], ['host', os.host])
    facts.push(['process id', String(os.pid)], ['CPU cores', String(os.cpus)])
  }
  if (startedAt !== null) facts.push(['started', <Clock key="started" at={startedAt} />])
  if (creation !== null) facts.push(['creation', <code key="creation">{creation}</code>])
  return facts
}

function loadFacts({ eventLoop, cpu, processes }: NodeView): Fact[] {
  const facts: Fact[] = []
  if (eventLoop !== null) {
    facts.push(
      ['event-loop delay', `median ${formatMs(eventLoop.p50)}`],
      ['event-loop delay, p99', formatMs(eventLoop.p99)],
      ['event-loop delay, maximum', formatMs(eventLoop.max)],
      ['event loop busy', formatPercent(eventLoop.utilisation)],
    )
  }

  if (cpu !== null) facts.push(['CPU, of one core', formatPercent(cpu)])
  if (processes !== null) {
    facts.push(['processes', formatCount(processes.count)], ['registered names', formatCount(processes.names)])
    if (processes.mailbox !== null) facts.push(['messages in mailboxes', formatCount(processes.mailbox)])
    if (processes.runQueue !== null) facts.push(['run queue', formatCount(processes.runQueue)])
  }

  return facts
}

const MEMORY_FIELDS = [
  ['total', 'total'],
  ['heap used', 'heapUsed'],
  ['heap', 'heapTotal'],
  ['outside the heap', 'external'],
  ['processes', 'processes'],
  ['binaries', 'binary'],
  ['ets', 'ets'],
  ['atoms', 'atom'],
  ['code', 'code'],
] as const

function memoryFacts({ memory }: NodeView): Fact[] {
  if (memory === null) return []
  return MEMORY_FIELDS.flatMap(([title, key]): Fact[] => {
    const bytes = memory[key]
    return bytes === null ? [] : [[title, formatBytes(bytes)]]
  })
}

const RESOURCE_LABELS: Readonly<Record<string, string>> = {
  heap: 'V8 heap',
  container: 'container memory',
  machine: 'system memory',
}

/** Memory and disk usage of the process and its host. */
function resourceFacts({ supplies }: NodeView): Fact[] {
  return supplies.map(({ kind, limit, path, used }) => {
    const title = RESOURCE_LABELS[kind] ?? `disk ${path}`
    return [title, <UsageMeter key={title} used={used} limit={limit} />]
  })
}

/** Usage at or above this fraction is drawn as a warning. */
const USAGE_WARNING_RATIO = 0.9

function UsageMeter({ limit, used }: { readonly limit: number; readonly used: number }) {
  const share = Math.min(1, used / Math.max(1, limit))
  return (
    <>
      {formatPercent(share)} <span class="soft">of {formatBytes(limit)}</span>
      <svg
        class="supply"
        data-scarce={share >= USAGE_WARNING_RATIO}
        viewBox="0 0 1 1"
        preserveAspectRatio="none"
        aria-hidden="true"
      >
        <rect width={share} height="1" />
      </svg>
    </>
  )
}

function networkFacts({ listening, servesEpmd, seenBy, certificates, since, answer }: NodeView): Fact[] {
  const facts: Fact[] = [['in this state for', <Since key="since" at={since} />]]
  if (listening !== null) {
    const addresses = listening.map(({ host, port, tls }) => `${host}:${port}${tls ? ' (TLS)' : ''}`)
    facts.push(['listens on', addresses.join(', ') || 'nothing'])
  }

  if (servesEpmd !== null) facts.push(['serves EPMD', servesEpmd ? 'yes' : 'no'])
  facts.push(['connected from', seenBy.length === 0 ? 'no node' : seenBy.map(shortName).join(', ')])
  if (answer.at !== null) facts.push(['last response', <Clock key="answer" at={answer.at} />])
  for (const { subject, expires, of } of certificates) {
    facts.push([
      `certificate, ${of === 'own' ? 'its own' : `of ${shortName(of)}`}`,
      <>
        {subject}, until {new Date(expires).toLocaleDateString()}
      </>,
    ])
  }

  return facts
}
