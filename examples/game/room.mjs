// The rules of the game. The cluster runs one Room per id, and commits its state before it sends anything.
import { ConnectedActor } from 'tsunagi'

const TILES = 12 * 7
const MAX_PLAYERS = 12
const MAX_NAME_LENGTH = 40

export class Room extends ConnectedActor {
  /** Each tile holds the seat of its owner, which is an index into `players`. */
  state = { players: [], tiles: new Array(TILES).fill(null) }

  onConnect(connection) {
    connection.send(JSON.stringify({ seat: this.#seat(connection), board: this.#board() }))
  }

  /** The room has moved to this process. If the previous one crashed, the page may have missed a change. */
  onReattach(connection) {
    this.onConnect(connection)
  }

  onMessage(connection, text) {
    const message = JSON.parse(text)
    const error = message.type === 'join' ? this.#join(connection, message) : this.#claim(connection, message)
    if (error) connection.send(JSON.stringify({ error }))
    else this.broadcast(JSON.stringify({ board: this.#board() }))
  }

  /** Seats a player, unless the connection's secret token already has a seat. Returns an error message if it cannot. */
  #join(connection, { name }) {
    const { players } = this.state
    const { token } = connection.data
    if (this.#seat(connection) !== -1) return
    if (!token || typeof name !== 'string' || !name || name.length > MAX_NAME_LENGTH) return 'Choose another name.'
    if (players.length === MAX_PLAYERS) return `The room ${this.id} is full.`

    players.push({ token, name, moves: 0 })
    this.onConnect(connection)
  }

  /** A page resends its moves if its own server dies, so moves are numbered to detect duplicates. */
  #claim(connection, { tile, move }) {
    const seat = this.#seat(connection)
    if (seat === -1) return 'You are not in this room. Reload the page.'
    if (!Number.isInteger(tile) || tile < 0 || tile >= TILES) return 'There is no such tile.'

    const player = this.state.players[seat]
    if (move !== player.moves + 1) return
    player.moves++
    this.state.tiles[tile] = seat
  }

  #seat({ data }) {
    return this.state.players.findIndex((player) => player.token === data.token)
  }

  #board() {
    const { players, tiles } = this.state
    return { host: process.pid, players: players.map(({ name, moves }) => ({ name, moves })), tiles }
  }
}
