import { conditionDefinition } from '../base/condition-kinds.ts'
import type { Finding } from './finding.ts'

/** Calls start to fail before an outage is detected. A problem that is older than this has another cause. */
const DETECTION_MS = 30_000

/**
 * Points the problems that began with a store's outage at that outage. They stay listed, because a node cannot tell
 * which of them depend on the store.
 *
 * @param raised the findings from conditions
 * @param stores the findings from the stores' own status
 */
export function withStoreOutages(raised: readonly Finding[], stores: readonly Finding[]): Finding[] {
  const blocked = stores.filter(({ kind }) => kind === 'store' || kind === 'disk-full')
  const isDuplicate = ({ item }: Finding): boolean => blocked.some((it) => item === `failing-writes ${it.item}`)
  const distinct = raised.filter((finding) => !isDuplicate(finding))
  const outages = [
    ...blocked,
    ...distinct.filter(({ group = '' }) => conditionDefinition(group).cause === 'store-outage'),
  ]
  if (outages.length === 0) return distinct

  return distinct.map((finding) => {
    const { group = '', since = 0 } = finding
    const outage = outages.find((it) => since >= (it.since ?? since) - DETECTION_MS)
    if (outage === undefined || !conditionDefinition(group).symptomOf?.includes('store-outage')) return finding

    const advice = 'A store cannot accept writes, which may be the cause. Fix that problem first.'
    return { ...finding, advice, since: Math.max(since, outage.since ?? since) }
  })
}
