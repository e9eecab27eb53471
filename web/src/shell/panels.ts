import type { ComponentType } from 'preact'
import { ActorsPanel } from '../panels/actors/actors-panel.tsx'
import { CallsPanel } from '../panels/calls/calls-panel.tsx'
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
  CallIcon,
  DiscoveryIcon,
  MapIcon,
  NodeIcon,
  ProcessIcon,
  PubSubIcon,
  SearchIcon,
  StoreIcon,
  TimelineIcon,
} from '../ui/icons.tsx'

export interface Page {
  /** The first path segment of the URL. */
  readonly id: string
  readonly title: string
  readonly View: ComponentType
}

/** An entry in the navigation, and its first page. */
export interface Panel extends Page {
  readonly Icon: ComponentType
  readonly morePages?: readonly Page[]
}

const MORE_NODE_PAGES: readonly Page[] = [
  { id: 'links', title: 'Connections', View: LinksPanel },
  { id: 'matrix', title: 'Connectivity', View: MatrixPanel },
]

/** In navigation order, which also determines the shortcut keys: 1 to 9. */
export const PANELS: readonly Panel[] = [
  { id: '', title: 'Overview', Icon: MapIcon, View: OverviewPanel },
  { id: 'nodes', title: 'Nodes', Icon: NodeIcon, View: NodesPanel, morePages: MORE_NODE_PAGES },
  { id: 'calls', title: 'Calls', Icon: CallIcon, View: CallsPanel },
  { id: 'actors', title: 'Actors', Icon: ActorIcon, View: ActorsPanel },
  { id: 'timeline', title: 'Timeline', Icon: TimelineIcon, View: TimelinePanel },
  { id: 'discovery', title: 'Discovery', Icon: DiscoveryIcon, View: DiscoveryPanel },
  { id: 'processes', title: 'Processes', Icon: ProcessIcon, View: ProcessesPanel },
  { id: 'pubsub', title: 'Pub/sub', Icon: PubSubIcon, View: PubSubPanel },
  { id: 'store', title: 'Store', Icon: StoreIcon, View: StorePanel },
]

/** Opened from the search field rather than the navigation. */
const SEARCH_PANEL: Panel = { id: 'search', title: 'Search', Icon: SearchIcon, View: SearchPanel }

/** Returns the page with the given ID and its panel, or the overview if the ID is unknown. */
export function findPage(id: string): { readonly panel: Panel; readonly page: Page } {
  for (const panel of [...PANELS, SEARCH_PANEL]) {
    const page = panel.id === id ? panel : panel.morePages?.find((it) => it.id === id)
    if (page !== undefined) return { panel, page }
  }
  return findPage('')
}
