import type { LinkView, Traffic } from '../../../../src/observe/schema/view.ts'
import { ActionButton } from '../../ui/action-button.tsx'
import { formatByteRate, formatBytes, formatCount, formatMs, orUnknown, shortName } from '../../ui/format.ts'
import { NodeName } from '../../ui/node-name.tsx'
import type { Column } from '../../ui/table.tsx'
import { LinkState } from './link-state.tsx'

/** A column with bytes and messages per second, sorted by bytes. */
function trafficColumn(id: string, label: string, bytes: keyof Traffic, messages: keyof Traffic): Column<LinkView> {
  return {
    id,
    label,
    minor: true,
    hint: id === 'in' ? 'Received per second' : 'Sent per second',
    numeric: true,
    cell: ({ traffic }) =>
      traffic === null ? (
        '–'
      ) : (
        <span class="stack">
          {formatByteRate(traffic[bytes])}
          <span class="note">{formatCount(traffic[messages])} msg/s</span>
        </span>
      ),
    value: ({ traffic }) => traffic?.[bytes] ?? null,
  }
}

function describeProtection({ protection, tls }: LinkView): string | null {
  if (protection === null) return null
  return tls?.protocol ?? (protection === 'local' ? 'local' : 'no')
}

/** @param actors the nodes that accept actions */
export function linkColumns(actions: boolean, actors: ReadonlySet<string>): readonly Column<LinkView>[] {
  const columns: Column<LinkView>[] = [
    { id: 'from', label: 'From', cell: ({ from }) => <NodeName name={from} short />, value: ({ from }) => from },
    { id: 'to', label: 'To', cell: ({ to }) => <NodeName name={to} />, value: ({ to }) => to },
    { id: 'state', label: 'State', cell: (link) => <LinkState link={link} />, value: ({ state }) => state },
    {
      id: 'rtt',
      minor: true,
      label: 'RTT',
      hint: 'Round-trip time: the latest, and the 99th percentile of the last 50',
      numeric: true,
      cell: ({ rtt }) =>
        rtt === null ? (
          '–'
        ) : (
          <span class="stack" title={`median ${formatMs(rtt.p50)}, p99 ${formatMs(rtt.p99)}`}>
            {formatMs(rtt.last)}
            <span class="note">p99 {formatMs(rtt.p99)}</span>
          </span>
        ),
      value: ({ rtt }) => rtt?.last ?? null,
    },
    trafficColumn('in', 'In', 'bytesIn', 'messagesIn'),
    trafficColumn('out', 'Out', 'bytesOut', 'messagesOut'),
    {
      id: 'queue',
      minor: true,
      label: 'Queue',
      hint: 'Bytes waiting to be sent',
      numeric: true,
      cell: ({ queuedBytes }) => orUnknown(queuedBytes, formatBytes),
      value: ({ queuedBytes }) => queuedBytes,
    },
    {
      id: 'reconnects',
      minor: true,
      label: 'Reconnects',
      hint: 'How often the connection was re-established, and why it was lost',
      numeric: true,
      cell: ({ error, reconnects, state }) => (
        <span class="stack">
          {formatCount(reconnects)}
          {state === 'connected' && error !== null && <span class="note">{error.reason}</span>}
        </span>
      ),
      value: ({ reconnects }) => reconnects,
    },
    {
      id: 'tls',
      minor: true,
      label: 'TLS',
      hint: 'A local link is not encrypted, but stays on one machine',
      cell: (link) => <span title={link.tls?.cipher ?? undefined}>{describeProtection(link) ?? '–'}</span>,
      value: describeProtection,
    },
    {
      id: 'error',
      hidden: true,
      label: 'Last error',
      cell: () => null,
      value: ({ error }) => (error === null ? null : `${error.code}: ${error.reason}`),
    },
  ]

  if (actions) {
    columns.push({
      id: 'actions',
      minor: true,
      label: 'Actions',
      cell: (link) => (actors.has(link.from) ? <LinkActions link={link} /> : null),
    })
  }

  return columns
}

function LinkActions({ link: { from, to, state } }: { readonly link: LinkView }) {
  const pair = `${shortName(to)} from ${shortName(from)}`
  return (
    <span class="actions">
      <ActionButton actions={[{ action: 'ping', node: from, peer: to }]} label={`Ping ${pair}`}>
        Ping
      </ActionButton>
      <ActionButton actions={[{ action: 'reconnect', node: from, peer: to }]} label={`Reconnect ${pair}`}>
        Reconnect
      </ActionButton>
      {state !== 'barred' && (
        <ActionButton
          actions={[{ action: 'disconnect', node: from, peer: to }]}
          label={`Disconnect ${pair}`}
          confirm={`Disconnect ${to} from ${from}? It stays disconnected until you connect it again.`}
        >
          Disconnect
        </ActionButton>
      )}
    </span>
  )
}
