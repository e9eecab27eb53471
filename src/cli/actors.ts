import { TsunagiError } from '../base/errors.ts'
import { printable } from '../base/terminal-text.ts'
import { findActor, requestPage } from '../observe/model/report-client.ts'
import type { ActorView } from '../observe/schema/observatory.ts'
import type { TsunagiNode } from '../start/tsunagi-node.ts'
import { type CliNodeOptions, withCliNode } from './cli-node.ts'
import { fetchReports } from './nodes.ts'
import { columns, count, report } from './output.ts'

/** Implements `tsunagi actors`. It never starts an actor. */
export async function actors(
  target: string,
  className: string | undefined,
  id: string | undefined,
  options: CliNodeOptions,
): Promise<void> {
  const { timeout } = options
  const show = async (cliNode: TsunagiNode, node: string): Promise<void> => {
    const classes = (await fetchReports(cliNode, node, [], options))
      .flatMap((from) => from.actors?.classes.map((hosted) => ({ ...hosted, node: from.node.name })) ?? [])
      .sort((a, b) => a.name.localeCompare(b.name) || a.node.localeCompare(b.node))

    if (className === undefined) {
      const rows = classes.map((it) =>
        [it.name, it.node, it.actors, it.queued, it.runningTasks, it.failingTasks].map(String),
      )
      const header = ['CLASS', 'HOST', 'LIVE', 'QUEUED', 'RUNNING TASKS', 'FAILING TASKS']
      const text = rows.length === 0 ? 'no node hosts actors' : columns([header, ...rows])
      return report(options, { node, classes }, text)
    }

    const hosts = classes.filter(({ name }) => name === className).map((it) => it.node)
    if (hosts.length === 0) {
      const known = [...new Set(classes.map(({ name }) => name))].join(', ') || 'none'
      throw new TsunagiError('ERR_NOT_FOUND', `no node hosts the actor class ${className} (hosted classes: ${known})`)
    }

    if (id === undefined) {
      for await (const id of cliNode.listActors(className, { timeout })) {
        report(options, { class: className, id }, printable(id))
      }
      return
    }

    const query = { list: 'actors', class: className, id } as const
    const answers = new Map(hosts.map((host) => [host, requestPage(cliNode, host, query, { timeout })]))
    const [actor] = (await findActor(answers)).items
    if (actor !== undefined) return report(options, actor, formatActor(actor))
    throw new TsunagiError('ERR_NOT_FOUND', `the actor ${className}:${id} is not live and has no stored data`)
  }
  await withCliNode(target, options, show, { mesh: true })
}

function formatActor({ activity, alarm, alarmFailures, node }: ActorView): string {
  const rows = [['host', node ?? 'none (stopped)']]
  if (activity !== null) {
    const { connections, mailbox, method, runningMs } = activity
    rows.push(
      ['running', method === null ? 'nothing' : `${method}, for ${(runningMs / 1000).toFixed(1)} s`],
      ['mailbox', String(mailbox)],
      ['connections', String(connections)],
    )
  } else if (node !== null) rows.push(['running', 'unknown (the host sent no details)'])

  const failures = alarmFailures === 0 ? '' : `, after ${count(alarmFailures, 'failure')}`
  return columns([...rows, ['alarm', alarm === null ? 'none' : `${new Date(alarm).toJSON() ?? alarm}${failures}`]])
}
