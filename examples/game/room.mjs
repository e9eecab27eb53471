// The rules of the game. The cluster runs one Room per id, and commits its state before each reply.
import { Actor } from 'tsunagi'

const TILES = 12 * 7
const MAX_PLAYERS = 12
const MAX_NAME_LENGTH = 40

export class Room extends Actor {
  /** Each tile holds the seat of its owner, which is an index into `players`. */
  state = { version: 0, players: [], tiles: new Array(TILES).fill(null) }

  /** Seats a player, unless the secret `token` already has a seat. */
  join(token, name) {
    const { players } = this.state
    if (this.#seat(token) === -1) {
      if (!token || !name || name.length > MAX_NAME_LENGTH) throw new RangeError('Choose another name.')
      if (players.length === MAX_PLAYERS) throw new RangeError(`The room ${this.id} is full.`)
      players.push({ token, name, moves: 0 })
      this.state.version++
    }

    const seat = this.#seat(token)
    return { seat, moves: players[seat].moves }
  }

  /** Claims a tile. A browser resends a move if its server dies, so moves are numbered to detect duplicates. */
  claim(token, tile, move) {
    const seat = this.#seat(token)
    if (seat === -1) throw new RangeError('You are not in this room. Reload the page.')
    if (this.state.tiles[tile] === undefined) throw new RangeError('There is no such tile.')

    const player = this.state.players[seat]
    if (move !== player.moves + 1) return
    player.moves++
    this.state.tiles[tile] = seat
    this.state.version++
  }

  /** Streams the board, now and after each change. The stream fails if this process dies. */
  async *watch(signal) {
    for (;;) {
      const { version, players, tiles } = this.state
      yield { host: process.pid, players: players.map(({ name, moves }) => ({ name, moves })), tiles }
      await this.waitForState(() => this.state.version !== version, signal)
    }
  }

  #seat(token) {
    return this.state.players.findIndex((player) => player.token === token)
  }
}
