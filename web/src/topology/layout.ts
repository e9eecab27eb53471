import {
  forceCollide,
  forceLink,
  forceManyBody,
  forceSimulation,
  forceX,
  forceY,
  type Simulation,
  type SimulationLinkDatum,
  type SimulationNodeDatum,
} from 'd3-force'
import type { Edge } from './graph.ts'

export interface Body extends SimulationNodeDatum {
  readonly name: string
  /** The node's side of a partition (-1 or 1) and its angle on that side; 0 if there is no partition. */
  side: number
  angle: number
  x: number
  y: number
}

type Spring = SimulationLinkDatum<Body>

/** The number of simulation steps after which the layout is stable. */
const SETTLE_STEPS = 260
const MIN_ALPHA = 0.015

/** A graph with at least this fraction of all possible links is laid out as a mesh. */
const MESH_DENSITY_THRESHOLD = 0.6

const reducedMotion = matchMedia('(prefers-reduced-motion: reduce)')

/** Computes the positions of nodes by simulating forces. Uses no CPU time once the layout is stable. */
export class Layout {
  readonly bodies = new Map<string, Body>()
  readonly #simulation: Simulation<Body, Spring>
  readonly #springs = forceLink<Body, Spring>([]).id(({ name }) => name)
  readonly #ellipse = ellipseForce()
  readonly #place: () => void
  #shape = ''

  /** @param place called after each movement */
  constructor(place: () => void) {
    this.#place = place
    this.#simulation = forceSimulation<Body, Spring>([])
      .force('links', this.#springs)
      .force('apart', forceManyBody<Body>().strength(-2600).distanceMax(900))
      .force('room', forceCollide<Body>(58))
      .force('ring', this.#ellipse)
      .alphaMin(MIN_ALPHA)
      .on('tick', place)
      .stop()
  }

  /**
   * Sets the nodes and links. Existing nodes stay near their positions.
   *
   * @param upright whether the map is taller than it is wide
   * @param beyond the nodes on the other side of a network partition
   */
  update(names: readonly string[], edges: readonly Edge[], upright: boolean, beyond: ReadonlySet<string>): void {
    const shape = JSON.stringify([names, edges.map(({ id }) => id), upright, [...beyond]])
    if (shape === this.#shape) return

    const first = this.#shape === ''
    this.#shape = shape
    for (const name of this.bodies.keys()) {
      if (!names.includes(name)) this.bodies.delete(name)
    }

    for (const [index, name] of names.entries()) {
      if (!this.bodies.has(name))
        this.bodies.set(name, { name, side: 0, angle: 0, ...this.#entry(index, names.length) })
    }

    this.#divide(beyond, upright)
    this.#simulation.nodes([...this.bodies.values()])
    this.#shapeForces(names.length, edges, upright)
    if (first || reducedMotion.matches) this.#rest()
    else this.#simulation.alpha(0.35).restart()
  }

  #divide(beyond: ReadonlySet<string>, upright: boolean): void {
    for (const side of [-1, 1]) {
      const bodies = [...this.bodies.values()].filter(({ name }) => beyond.has(name) === side > 0)
      // A pair that points at the other side would have overlapping links.
      const turn = bodies.length === 2 && !upright ? Math.PI / 2 : 0
      for (const [index, body] of bodies.entries()) {
        body.side = beyond.size === 0 ? 0 : side
        body.angle = (index / bodies.length) * 2 * Math.PI + (side > 0 ? 0 : Math.PI) + turn
      }
    }
  }

  #shapeForces(count: number, edges: readonly Edge[], upright: boolean): void {
    const dense = count > 2 && edges.length / ((count * (count - 1)) / 2) >= MESH_DENSITY_THRESHOLD
    const radius = 95 + 15 * count
    const [wide, high] = upright ? [0.8, 1.15] : [1.55, 0.85]
    this.#ellipse.shape(radius * wide, radius * high, dense ? 0.9 : 0, upright)
    this.#simulation.force('x', forceX<Body>(0).strength(dense ? 0 : upright ? 0.16 : 0.05))
    this.#simulation.force('y', forceY<Body>(0).strength(dense ? 0 : upright ? 0.07 : 0.12))
    this.#springs
      .links(edges.map(({ source, target }) => ({ source, target })))
      .distance(upright ? 170 : 230)
      .strength(dense ? 0 : Math.min(0.35, 1.1 / Math.max(1, count)))
  }

  /** Starts on a ring in the order of names, so that a cluster always looks the same. */
  #entry(index: number, count: number): { x: number; y: number } {
    const angle = (index / Math.max(1, count)) * 2 * Math.PI - Math.PI / 2
    const radius = 90 + 14 * count
    return { x: Math.cos(angle) * radius * 1.3, y: Math.sin(angle) * radius * 0.8 }
  }

  #rest(): void {
    this.#simulation.stop().alpha(1).tick(SETTLE_STEPS).alpha(0)
    this.#place()
  }

  /** Pins a node to a position, for example under the pointer. The other nodes move out of the way. */
  hold(name: string, x: number, y: number): void {
    const body = this.bodies.get(name)
    if (body === undefined) return
    body.fx = x
    body.fy = y
    if (reducedMotion.matches) {
      body.x = x
      body.y = y
      this.#place()
    } else {
      this.#simulation.alphaTarget(0.15).restart()
    }
  }

  /** Finishes a drag. The node stays pinned. */
  drop(): void {
    this.#simulation.alphaTarget(0)
  }

  /** Unpins all nodes. */
  reset(): void {
    for (const [index, body] of [...this.bodies.values()].entries()) {
      body.fx = null
      body.fy = null
      Object.assign(body, this.#entry(index, this.bodies.size))
    }
    this.#rest()
  }

  /** The bounding box of all nodes and labels, with a minimum size. */
  box(minWidth: number, minHeight: number): { x: number; y: number; width: number; height: number } {
    const bodies = [...this.bodies.values()]
    const xs = bodies.map(({ x }) => x)
    const ys = bodies.map(({ y }) => y)
    const left = Math.min(0, ...xs) - 80
    const right = Math.max(0, ...xs) + 80
    const top = Math.min(0, ...ys) - 72
    const bottom = Math.max(0, ...ys) + 72
    const width = Math.max(minWidth, right - left)
    const height = Math.max(minHeight, bottom - top)
    return { x: (left + right - width) / 2, y: (top + bottom - height) / 2, width, height }
  }

  close(): void {
    this.#simulation.stop().on('tick', null)
  }
}

/** Pulls nodes toward an ellipse around the center. Other forces determine their position on it. */
export interface EllipseForce {
  (alpha: number): void
  initialize(bodies: readonly Body[]): void
  /** Sets the semi-axes; a strength of 0 disables the force. During a partition, `upright` stacks the two sides. */
  shape(width: number, height: number, strength: number, upright?: boolean): void
}

/** In a full mesh, edges cross the whole interior, so placing nodes on an ellipse keeps them clear of the edges. */
export function ellipseForce(): EllipseForce {
  let bodies: readonly Body[] = []
  let [a, b, strength, upright] = [1, 1, 0, false]
  const force = (alpha: number) => {
    if (strength === 0) return
    for (const body of bodies) {
      // Each side of a partition gets its own ellipse, with a gap between them.
      const [x, y] = upright ? [0, body.side * b * 0.75] : [body.side * a * 0.65, 0]
      const [wide, high] = body.side === 0 ? [1, 1] : upright ? [0.9, 0.4] : [0.4, 0.8]
      const angle = body.side === 0 ? Math.atan2(body.y / b, body.x / a) : body.angle
      body.vx = (body.vx ?? 0) + (x + a * wide * Math.cos(angle) - body.x) * strength * alpha
      body.vy = (body.vy ?? 0) + (y + b * high * Math.sin(angle) - body.y) * strength * alpha
    }
  }

  return Object.assign(force, {
    initialize(all: readonly Body[]) {
      bodies = all
    },
    shape(width: number, height: number, newStrength: number, isUpright = false) {
      ;[a, b, strength, upright] = [width, height, newStrength, isUpright]
    },
  })
}
