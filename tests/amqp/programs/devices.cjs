// Sends a message to itself with MQTT.js, over TCP and over WebSocket, in both versions.
const mqtt = require('mqtt');

async function main() {
  for (const scheme of ['mqtt', 'ws']) {
    for (const protocolVersion of [4, 5]) {
      const client = await mqtt.connectAsync(`${scheme}://127.0.0.1:${process.argv[2]}`, { protocolVersion });
      const received = new Promise((resolve) => client.once('message', (...parts) => resolve(parts)));
      await client.subscribeAsync('js/#', { qos: 2 });
      await client.publishAsync(`js/${scheme}`, 'héllo', { qos: 2 });
      const [topic, payload] = await received;
      console.log(topic, payload.toString());
      await client.endAsync();
    }
  }
}

main();
