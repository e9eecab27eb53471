import { panelHref } from '../route/route.ts'
import type { Page, Panel } from './panels.ts'

/** Switches between the pages of a panel that has several. */
export function PageLinks({ panel, current }: { readonly panel: Panel; readonly current: Page }) {
  if (panel.morePages === undefined) return null

  return (
    <nav class="tabs" aria-label={`Pages of ${panel.title}`}>
      {[panel, ...panel.morePages].map(({ id, title }) => (
        <a key={id} href={panelHref(id)} aria-current={id === current.id ? 'page' : undefined}>
          {title}
        </a>
      ))}
    </nav>
  )
}
