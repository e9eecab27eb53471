// The values in table.mjs. Each says which findings of the ledger an *incident* excuses:
//
//   from, to       when the fault began, and when the application had recovered
//   url            the process that it hit, if only one
//   isKill, isCut  the kind of fault
//   backupFrom     when the backup began
//   lostUntil      when the store was empty or restored
//   overlap        the `url` of a container that has replaced its namesake, and the time (`to`) until which both ran
//
// `excuse` returns the steps whose loss the manual predicts. `certain` lists findings that must occur, so that the manual
// overstates no loss, and so that every run of the table shows that the ledger notices one.

const overlaps = (step, { from, to }) => step.from < to && step.to > from

/** What an empty or restored store lacks. */
const LOST_DATA = [
  'sessions lost',
  'service calls lost',
  'fenced writes lost',
  'actor calls lost',
  'socket messages lost',
]
const MAYBE_LOST_DATA = ['session updates or deletions undone', 'jobs lost', 'invalidations lost']

const TWO_HOLDERS = 'lock holders that overlapped or reused a token'

export const NO_DATABASE = { notApplicable: 'the setup has no database' }
export const ONE_NODE = { notApplicable: 'the setup runs one node' }

export const NOTHING = { certain: [], excuse: () => [] }

/**
 * While a deploy overlaps two containers that cannot reach each other, a broadcast stays in its own, and the new
 * container's calls to actors, services and queues wait for the old one to stop.
 */
export const OVERLAP = {
  certain: ['broadcasts missed'],
  excuse(what, steps, { overlap }) {
    if (what === 'broadcasts missed') return steps.filter(({ url, listener }) => url !== listener)
    const hasWaited = ({ error, from, url }) =>
      url === overlap.url && from < overlap.to && /ERR_TIMEOUT: the (actor|service|queues) /.test(error)
    return what === 'failed requests' ? steps.filter(hasWaited) : []
  },
}

export const EVERYTHING = {
  certain: [...LOST_DATA, 'function definitions lost'],
  excuse(what, steps, { lostUntil }) {
    const findings = [...this.certain, ...MAYBE_LOST_DATA, 'reads that missed an existing session', TWO_HOLDERS]
    return findings.includes(what) ? steps.filter((step) => step.from < lostUntil) : []
  },
}

export const SINCE_BACKUP = {
  certain: LOST_DATA,
  excuse(what, steps, { backupFrom, lostUntil }) {
    if (![...LOST_DATA, ...MAYBE_LOST_DATA, TWO_HOLDERS].includes(what)) return []
    return steps.filter((step) => overlaps(step, { from: backupFrom, to: lostUntil }))
  },
}

/** What the manual says that a fault does on every setup, apart from losing data. */
export function excuseDisruption(what, steps, incident) {
  const during = steps.filter((step) => overlaps(step, incident))
  switch (what) {
    case 'failed requests':
      return during
    case 'jobs that ran twice':
      return steps.filter((step) => step.from < incident.to)
    case 'sockets that closed unexpectedly':
      return during.filter(({ url }) => incident.isKill && url === incident.url)
    case 'broadcasts missed':
      return during.filter(
        ({ url, listener }) => incident.isCut && (url === incident.url) !== (listener === incident.url),
      )
    default:
      return []
  }
}
