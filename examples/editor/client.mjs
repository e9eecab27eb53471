// Appends each line that you type to a shared document, and shows the document when it changes.
//
//   node examples/editor/client.mjs 1234
import { createInterface } from 'node:readline'
import { WebSocket } from 'ws'
import { WebsocketProvider } from 'y-websocket'
import * as Y from 'yjs'

const doc = new Y.Doc()
const text = doc.getText()
new WebsocketProvider(`ws://127.0.0.1:${process.argv[2] ?? 1234}`, 'notes', doc, { WebSocketPolyfill: WebSocket })

text.observe(() => {
  console.clear()
  process.stdout.write(text.toString())
})
for await (const line of createInterface({ input: process.stdin })) text.insert(text.length, `${line}\n`)
