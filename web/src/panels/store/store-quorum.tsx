import type { StoreView } from '../../../../src/observe/schema/view.ts'
import { Advice } from '../../ui/advice.tsx'
import { Badge } from '../../ui/badge.tsx'
import { BadIcon } from '../../ui/icons.tsx'

/** Says why a store rejects writes, and what to do. */
export function StoreOutage({ store: { outage } }: { readonly store: StoreView }) {
  if (outage === null) return null

  return (
    <section class="problem block" data-level="alarm" aria-label="Outage">
      <BadIcon />
      <div>
        <p class="wrap-anywhere">
          <strong>{outage.text}</strong>
        </p>
        <p class="wrap-anywhere">
          <Advice text={outage.advice} /> {outage.command !== null && <code class="command">{outage.command}</code>}
        </p>
      </div>
    </section>
  )
}

/** The voters of an embedded store, and whether it survives losing one machine. */
export function StoreQuorum({ store: { quorum } }: { readonly store: StoreView }) {
  if (quorum === null) return null

  return (
    <section class="block" aria-labelledby="voters-title">
      <h3 id="voters-title">Voters</h3>
      <p>{quorum.summary}.</p>
      <p class="badges voters">
        {quorum.voters.map(({ isConnected, node }) => (
          <Badge key={node} tone={isConnected ? 'good' : 'bad'}>
            {isConnected ? node : `${node} is missing`}
          </Badge>
        ))}
      </p>
    </section>
  )
}
