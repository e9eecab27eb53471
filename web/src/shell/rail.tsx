import { useEffect, useRef } from 'preact/hooks'
import { Kanji } from '../brand/kanji.tsx'
import { Mark } from '../brand/mark.tsx'
import { useSection } from '../feed/use-feed.ts'
import { panelHref } from '../route/route.ts'
import { PANELS, type Panel } from './panels.ts'
import { SearchField } from './search-field.tsx'

/** The logo and the navigation. */
export function Rail({ current }: { readonly current: Panel }) {
  const overview = useSection('overview')
  const list = useRef<HTMLUListElement>(null)

  // On narrow screens, the list scrolls sideways. Keep the current panel in view.
  useEffect(() => {
    const link = list.current?.querySelector<HTMLElement>(`[href="${panelHref(current.id)}"]`)
    if (list.current !== null && link !== null && link !== undefined) {
      list.current.scrollLeft = link.offsetLeft - (list.current.clientWidth - link.offsetWidth) / 2
    }
  }, [current])

  const counts: Readonly<Record<string, number | undefined>> = {
    nodes: overview?.counts.nodes,
    actors: overview?.counts.actors ?? undefined,
  }

  return (
    <header class="rail">
      <a class="brand" href={panelHref('')}>
        <Mark />
        <span>
          <span class="name">tsunagi</span>
          <Kanji />
        </span>
      </a>
      <SearchField />
      <nav aria-label="Panels">
        <ul class="panels" ref={list}>
          {PANELS.map(({ id, title, Icon }) => (
            <li key={id}>
              <a href={panelHref(id)} aria-current={id === current.id ? 'page' : undefined}>
                <Icon />
                {title}
                {counts[id] !== undefined && <span class="count">{counts[id]}</span>}
              </a>
            </li>
          ))}
        </ul>
      </nav>
      {overview !== undefined && <p class="foot">tsunagi {overview.versions.tsunagi}</p>}
    </header>
  )
}
