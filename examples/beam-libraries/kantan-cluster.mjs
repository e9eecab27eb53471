// kantan-cluster.mjs
import { atom, startNode, tuple } from 'tsunagi'

// The node keeps trying to connect, and reconnects whenever node2 restarts.
const node = await startNode({
  name: 'node1@127.0.0.1',
  cookie: 'hello',
  connectTo: 'node2@127.0.0.1',
  visible: true,
})
process.once('SIGINT', () => node.leave())
node.on('nodeup', (name) => console.log(`${name} is connected`))

const pubsub = node.pubsub('KantanCluster.PubSub')
const topic = 'hello_nerves:measurements'
pubsub.subscribe(topic, {
  onMessage([, measurement, sender]) {
    console.log(`${sender.name} measured ${measurement.temperature_c} °C`)
  },
})

const tag = atom('hello_nerves_measurements')
pubsub.broadcast(topic, tuple(tag, { temperature_c: 21.5 }, atom(node.name)))
