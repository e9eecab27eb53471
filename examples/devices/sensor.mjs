// sensor.mjs
import { hostname } from 'node:os'
import { startNode } from 'tsunagi'

const node = await startNode({
  name: `sensor@${hostname()}.local`,
  connectTo: 'hub@hub.local',
  listen: { host: '0.0.0.0' },
  netTickTime: 16_000,
})

const pubsub = node.pubsub('Home')
pubsub.subscribe('setpoint', {
  replay: true,
  onMessage: (celsius) => console.log(`setpoint: ${celsius} °C`),
})

const measure = () => 18 + Math.round(Math.random() * 5) // read your sensor here
const timer = setInterval(() => pubsub.broadcast('temperatures', measure()), 1000)
process.once('SIGTERM', () => {
  clearInterval(timer)
  node.leave()
})
