// Sentry with its default tracing. The transport keeps everything in memory, and the host's context is not detected.
import * as Sentry from '@sentry/node'

const spans = []

async function send([, items]) {
  for (const [{ type }, payload] of items) if (type === 'span') spans.push(...payload.items)
  return {}
}

Sentry.init({
  dsn: 'http://key@127.0.0.1/1',
  tracesSampleRate: 1,
  sendClientReports: false,
  integrations: (all) => all.filter(({ name }) => !/^Context$|Aws|Session/.test(name)),
  transport: () => ({ send, flush: async () => true }),
})

export const trace = (name, work) => Sentry.startSpan({ name }, work)

export async function takeSpans() {
  await Sentry.flush(30_000)
  return spans.splice(0)
}
