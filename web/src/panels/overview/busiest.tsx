import type { ComponentChildren } from 'preact'
import type { Busiest as BusiestView } from '../../../../src/observe/schema/view.ts'
import { panelHref } from '../../route/route.ts'
import { formatBound, formatBytes, formatCount, formatMs, shortName } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'

interface Row {
  readonly name: string
  readonly where: string
  readonly value: string
  readonly href: string
}

/** The cluster's current hot spots. */
export function Busiest({ busiest }: { readonly busiest: BusiestView }) {
  const { calls, mailboxes, queues, topics } = busiest
  const servers = busiest.servers.filter(({ hasResponseTime }) => !hasResponseTime)
  const lists: readonly (readonly [title: string, rows: readonly Row[]])[] = [
    [
      'Unread messages',
      mailboxes.map(({ messages, node, process }) => {
        const href = panelHref('processes', undefined, { node, filter: process })
        return { name: process, where: shortName(node), value: formatCount(messages), href }
      }),
    ],
    [
      'Longest response times',
      calls.map(({ meanMs, name, p99Ms }) => {
        const href = panelHref('calls', undefined, { filter: name })
        return { name, where: `p99 ${formatBound(p99Ms)}`, value: formatMs(meanMs), href }
      }),
    ],
    [
      'Slowest servers, p99',
      servers.map((it) => {
        const { node, p99, server } = it
        return { name: server, where: shortName(node), value: formatMs(p99), href: serverHref(it) }
      }),
    ],
    [
      'Busiest topics',
      topics.map(({ node, pubsub, rate, topic }) => {
        const href = panelHref('pubsub', undefined, { pubsub, filter: topic })
        return { name: topic, where: shortName(node), value: `${formatCount(rate)}/s`, href }
      }),
    ],
    [
      'Waiting to be sent',
      queues.map(({ bytes, from, to }) => {
        const href = panelHref('links', undefined, { filter: to })
        return { name: shortName(to), where: `from ${shortName(from)}`, value: formatBytes(bytes), href }
      }),
    ],
  ]

  const shown = lists.filter(([, rows]) => rows.length > 0)
  if (shown.length === 0) return null

  return (
    <section class="card" aria-labelledby="busiest-title">
      <h2 id="busiest-title">Busiest now</h2>
      <div class="busiest">
        {shown.map(([title, rows]) => (
          <List key={title} title={title}>
            {rows.map(({ href, name, value, where }, at) => (
              <li key={`${at} ${name}`}>
                <a href={href} class="wrap-anywhere">
                  {wrapName(name)}
                </a>
                <span class="soft">{where}</span>
                <span class="number">{value}</span>
              </li>
            ))}
          </List>
        ))}
      </div>
    </section>
  )
}

function serverHref({ method, node, server }: BusiestView['servers'][number]): string {
  if (method !== undefined) return panelHref('calls', undefined, { filter: method })
  // A function for `rpc` is neither a typed method nor a process.
  const isFunction = /:.+\/\d+$/.test(server)
  return isFunction ? panelHref('nodes', node) : panelHref('processes', undefined, { node, filter: server })
}

function List({ title, children }: { readonly title: string; readonly children: ComponentChildren }) {
  return (
    <div>
      <h3>{title}</h3>
      <ul>{children}</ul>
    </div>
  )
}
