"""Prints a user's friends, fetched from examples/friend/callee.ts: python3 friends.py [USER [PORT [HOST]]]"""

import sys

from mprpc import Client, field, fields, first

user = int(sys.argv[1]) if len(sys.argv) > 1 else 1000
port = int(sys.argv[2]) if len(sys.argv) > 2 else 7788
host = sys.argv[3] if len(sys.argv) > 3 else "127.0.1.1"

with Client(host, port) as client:
    reply = client.call("fixbug.FiendServiceRpc", "GetFriendsList", field(1, user), timeout_ms=2000)
response = fields(reply.message)
result = fields(first(response, 1, b""))
if first(result, 1) != 0:
    sys.exit(f"error: {first(result, 2, b'').decode()}")
for number, name in enumerate(response.get(2, []), 1):
    print(f"{number}. {name.decode()}")
