// hub.mjs
import { startNode } from 'tsunagi'

const node = await startNode({
  name: 'hub@hub.local',
  listen: { host: '0.0.0.0' },
  netTickTime: 16_000,
})
process.once('SIGTERM', () => node.leave())

const pubsub = node.pubsub('Home')
pubsub.broadcast('setpoint', 21, { retain: true })
pubsub.subscribe('temperatures', {
  onMessage: (celsius, { node: sensor }) => console.log(`${sensor}: ${celsius} °C`),
})
