import { closeSync, fstatSync, writeSync } from 'node:fs'
import { Socket } from 'node:net'
import { isatty } from 'node:tty'
import { TsunagiError } from '../../base/errors.ts'

const INPUT_FD = 3
const OUTPUT_FD = 4

/**
 * Opens the pipe from the BEAM and calls `onFrame` for each frame. Frames have a 4-byte length prefix, as written by
 * Erlang ports.
 *
 * @returns the pipe, which closes when the BEAM exits
 * @throws TsunagiError `ERR_NO_PIPE`
 */
export function readFrames(onFrame: (frame: Buffer) => void): Socket {
  if (!isPipe(INPUT_FD) || !isPipe(OUTPUT_FD)) {
    throw new TsunagiError('ERR_NO_PIPE', 'there are no pipes to serve: this process must be started from the BEAM')
  }

  const input = new Socket({ fd: INPUT_FD, writable: false })
  let chunks: Buffer[] = []
  let size = 0
  let needed = 4

  input.on('error', () => input.destroy())
  input.on('data', (chunk: Buffer) => {
    chunks.push(chunk)
    size += chunk.length
    if (size < needed) return

    let bytes = chunks.length === 1 ? chunk : Buffer.concat(chunks)
    while (bytes.length >= 4) {
      needed = 4 + bytes.readUInt32BE()
      if (bytes.length < needed) break
      onFrame(bytes.subarray(4, needed))
      bytes = bytes.subarray(needed)
    }

    if (bytes.length < 4) needed = 4
    chunks = [bytes]
    size = bytes.length
  })
  return input
}

function isPipe(fd: number): boolean {
  try {
    const stat = fstatSync(fd)
    return stat.isFIFO() || stat.isSocket()
  } catch {
    return false
  }
}

/** Writes a frame synchronously, so that it is sent even if the next call blocks the event loop. */
export function writeFrame(id: number, body: Buffer): void {
  const frame = Buffer.allocUnsafe(8 + body.length)
  frame.writeUInt32BE(4 + body.length)
  frame.writeUInt32BE(id, 4)
  frame.set(body, 8)

  for (let written = 0; written < frame.length; ) {
    try {
      written += writeSync(OUTPUT_FD, frame, written)
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      // The reader has exited, and this process will follow.
      if (code === 'EPIPE') return
      if (code !== 'EAGAIN') throw error
      // The pipe is full and non-blocking, so sleep for 1 ms and retry.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1)
    }
  }
}

/**
 * Closes the standard streams that are terminals. When Node.js exits, it restores the terminal settings that it found
 * at startup, unless the streams are closed. Under IEx those settings are raw mode, and a worker exits after the BEAM,
 * so the user's shell would be left without echo.
 */
export function releaseTerminal(): void {
  // Once they exist, these streams have their own descriptors for the terminal, so later exit listeners can still print.
  void [process.stdout, process.stderr]
  for (const fd of [0, 1, 2]) if (isatty(fd)) closeSync(fd)
}
