/**
 * Returns bytes that are safe to keep for a long time: a copy, if they would otherwise pin a much larger allocation.
 *
 * A view keeps its whole `ArrayBuffer` alive. That can be a received message, or a slab of the pool that small buffers
 * come from, which has 8 KiB on Node.js 20 and 64 KiB on Node.js 26. A separate allocation is several times slower than
 * a pooled one, so hot paths should detach only the bytes that have outlived their request.
 */
export function detachBytes<Bytes extends Uint8Array>(bytes: Bytes): Bytes | Buffer {
  if (bytes.buffer.byteLength <= 2 * bytes.length) return bytes
  const copy = Buffer.allocUnsafeSlow(bytes.length)
  copy.set(bytes)
  return copy
}
