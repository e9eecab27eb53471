import { parseArgs } from 'node:util'

export const help = `Usage: npm run bench [-- OPTIONS]

  --only A,B      run only these workloads and participants
                    workloads: send, call, codec, import, idle, process, monitors, mesh, cluster, pubsub, store
                    participants: raw, tsunagi, tsunagi-released, tsunagi-erlang, erlang-tsunagi, erlang,
                      tsunagi-tls and so on, nats, moleculer
                    for pubsub: tsunagi, tsunagi-nats, nats, redis, erlang, events
                    for store: tsunagi, tsunagi-disk, nats, redis
  --quick         three short rounds of messages and calls, without TLS and brokers (about two minutes)
  --rounds N      number of rounds (default: 5)
  --ms N          duration of each measurement in ms (default: 600)
  --markdown FILE also write the report to FILE, between the lines <!-- bench --> and <!-- /bench -->
  --report        print results/latest.json again, without measuring
  --help
`

/** What `--quick` measures, unless `--only` names something else. */
const quick = 'send,call,raw,tsunagi,tsunagi-released,tsunagi-erlang,erlang-tsunagi,erlang'

const works = ['send', 'call', 'codec', 'import', 'idle', 'process', 'monitors', 'mesh', 'cluster', 'pubsub', 'store']

/**
 * @param {string[]} args
 * @param {readonly string[]} participants all there are
 */
export function readOptions(args, participants) {
  const { values } = parseArgs({
    args,
    options: {
      only: { type: 'string', default: '' },
      quick: { type: 'boolean', default: false },
      rounds: { type: 'string' },
      ms: { type: 'string' },
      markdown: { type: 'string' },
      report: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
  const only = (values.only || (values.quick ? quick : '')).split(',').filter((name) => name !== '')
  for (const name of only) {
    if (!works.includes(name) && !participants.includes(name)) throw new Error(`--only: there is no "${name}"`)
  }
  /** @param {readonly string[]} all */
  const chosen = (all) => {
    const named = all.filter((name) => only.includes(name))
    return named.length === 0 ? all : named
  }
  return {
    works: chosen(works),
    participants: chosen(participants),
    rounds: positive('rounds', values.rounds) ?? (values.quick ? 3 : 5),
    ms: positive('ms', values.ms) ?? (values.quick ? 250 : 600),
    /** The options that affected the measurement, as they were typed. */
    told: [
      ...(values.quick ? ['--quick'] : []),
      ...Object.entries({ only: values.only, rounds: values.rounds, ms: values.ms }).flatMap(([name, value]) =>
        value ? [`--${name} ${value}`] : [],
      ),
    ],
    markdown: values.markdown,
    report: values.report,
    help: values.help,
  }
}

/** @param {string} name @param {string | undefined} value */
function positive(name, value) {
  if (value === undefined) return undefined
  const number = Number(value)
  if (!Number.isInteger(number) || number < 1) throw new Error(`--${name}: "${value}" is not a number from 1`)
  return number
}
