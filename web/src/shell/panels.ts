import type { ComponentType } from 'preact'
import { useSection } from '../feed/use-feed.ts'
import { ActorsPanel } from '../panels/actors/actors-panel.tsx'
import { DiscoveryPanel } from '../panels/discovery/discovery-panel.tsx'
import { LinksPanel } from '../panels/links/links-panel.tsx'
import { MatrixPanel } from '../panels/matrix/matrix-panel.tsx'
import { NodesPanel } from '../panels/nodes/nodes-panel.tsx'
import { OverviewPanel } from '../panels/overview/overview-panel.tsx'
import { ProcessesPanel } from '../panels/processes/processes-panel.tsx'
import { PubSubPanel } from '../panels/pubsub/pubsub-panel.tsx'
import { SearchPanel } from '../panels/search/search-panel.tsx'
import { StorePanel } from '../panels/store/store-panel.tsx'
import { TimelinePanel } from '../panels/timeline/timeline-panel.tsx'
import {
  ActorIcon,
  DiscoveryIcon,
  LinkIcon,
  MapIcon,
  MatrixIcon,
  NodeIcon,
  ProcessIcon,
  PubSubIcon,
  SearchIcon,
  StoreIcon,
  TimelineIcon,
} from '../ui/icons.tsx'

export interface Panel {
  /** The first path segment of the URL. */
  readonly id: string
  readonly title: string
  readonly Icon: ComponentType
  readonly View: ComponentType
}

/** In navigation order, which also determines the shortcut keys: 1 to 9, then 0. */
const PANELS: readonly Panel[] = [
  { id: '', title: 'Overview', Icon: MapIcon, View: OverviewPanel },
  { id: 'nodes', title: 'Nodes', Icon: NodeIcon, View: NodesPanel },
  { id: 'links', title: 'Links', Icon: LinkIcon, View: LinksPanel },
  { id: 'matrix', title: 'Connectivity', Icon: MatrixIcon, View: MatrixPanel },
  { id: 'timeline', title: 'Timeline', Icon: TimelineIcon, View: TimelinePanel },
  { id: 'discovery', title: 'Discovery', Icon: DiscoveryIcon, View: DiscoveryPanel },
  { id: 'processes', title: 'Processes', Icon: ProcessIcon, View: ProcessesPanel },
  { id: 'pubsub', title: 'Pub/sub', Icon: PubSubIcon, View: PubSubPanel },
  { id: 'store', title: 'Store', Icon: StoreIcon, View: StorePanel },
  { id: 'actors', title: 'Actors', Icon: ActorIcon, View: ActorsPanel },
]

const PANELS_WITHOUT_ACTORS = PANELS.filter(({ id }) => id !== 'actors')

/** The panels in the navigation. The actors panel is listed only while a node hosts actors. */
export function usePanels(): readonly Panel[] {
  return typeof useSection('overview')?.counts.actors === 'number' ? PANELS : PANELS_WITHOUT_ACTORS
}

/** Opened from the search field rather than the navigation. */
const SEARCH_PANEL: Panel = { id: 'search', title: 'Search', Icon: SearchIcon, View: SearchPanel }

/** Returns the panel with the given ID, or the first panel if the ID is unknown. */
export function findPanel(id: string): Panel {
  if (id === SEARCH_PANEL.id) return SEARCH_PANEL
  return PANELS.find((panel) => panel.id === id) ?? (PANELS[0] as Panel)
}
