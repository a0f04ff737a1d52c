"""Sends a message to itself with paho-mqtt and with stomp.py, over TCP and over WebSocket."""

import sys
from queue import SimpleQueue

import stomp
from paho.mqtt import publish, subscribe

mqtt_port, stomp_port = map(int, sys.argv[1:])

for transport in "tcp", "websockets":
    where = {"hostname": "127.0.0.1", "port": mqtt_port, "transport": transport}
    publish.single(f"paho/{transport}", "héllo", qos=2, retain=True, **where)
    message = subscribe.simple(f"+/{transport}", qos=2, **where)
    print(message.topic, message.payload.decode())


class Inbox(stomp.ConnectionListener):
    frames = SimpleQueue()

    def on_message(self, frame):
        self.frames.put(frame)


for kind in stomp.Connection10, stomp.Connection11, stomp.Connection12, stomp.WSStompConnection:
    connection = kind([("127.0.0.1", stomp_port)])
    connection.set_listener("inbox", Inbox())
    connection.connect(wait=True)
    connection.subscribe("/topic/stomp.*", id="1")
    connection.send("/topic/stomp.py", "héllo")
    frame = Inbox.frames.get()
    print(frame.headers["destination"], frame.body)
    connection.disconnect()
