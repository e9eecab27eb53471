import { useCallback, useEffect, useRef, useState } from 'preact/hooks'
import { useSection } from './feed/use-feed.ts'
import { useRoute } from './route/route.ts'
import { Banner } from './shell/banner.tsx'
import { Notices } from './shell/notices.tsx'
import { PageLinks } from './shell/page-links.tsx'
import { findPage } from './shell/panels.ts'
import { Rail } from './shell/rail.tsx'
import { Shortcuts } from './shell/shortcuts.tsx'
import { Tools } from './shell/tools.tsx'
import { Verdict } from './shell/verdict.tsx'
import { shortName } from './ui/format.ts'

/** The whole page: navigation, the state of the cluster, and the current panel. */
export function App() {
  const route = useRoute()
  const { page, panel } = findPage(route.panel)
  const overview = useSection('overview')
  // Every panel's short names depend on the list of nodes.
  useSection('nodes')
  const self = overview === undefined ? undefined : shortName(overview.self)
  const problems = overview?.verdict.problems.length ?? 0
  const [help, setHelp] = useState(false)
  const main = useRef<HTMLElement>(null)
  const openHelp = useCallback(() => setHelp(true), [])
  const closeHelp = useCallback(() => setHelp(false), [])

  useEffect(() => {
    const words = [route.item, page.title, self, 'Tsunagi']
    const count = problems === 0 ? '' : `(${problems}) `
    document.title = count + words.filter((word) => word !== undefined).join(' · ')
  }, [route.item, page, self, problems])

  // After navigation, move focus to the new panel for keyboard and screen reader users. Skip the first render.
  const place = `${page.id}/${route.item ?? ''}`
  const shown = useRef(place)
  useEffect(() => {
    if (shown.current === place) return
    shown.current = place
    main.current?.focus({ preventScroll: true })
    scrollTo(0, 0)
  }, [place])

  return (
    <>
      <button type="button" class="skip" onClick={() => main.current?.focus()}>
        Skip to the panel
      </button>
      <div class="shell">
        <Rail current={panel} />
        <div class="stage">
          <section class="head" aria-label="Cluster state">
            <Verdict />
            <Tools onHelp={openHelp} />
          </section>
          <Banner />
          <main id="main" ref={main} tabIndex={-1} aria-label={page.title}>
            {route.item === undefined && <PageLinks panel={panel} current={page} />}
            <page.View key={place} />
          </main>
        </div>
      </div>
      <Notices />
      <Shortcuts open={help} onOpen={openHelp} onClose={closeHelp} />
    </>
  )
}
