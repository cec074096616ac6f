// node clients.js URL COUNT [TRANSPORT]: socket.io clients that keep cookies.
// For each line of input, all clients ask their server for its name, and one line of JSON reports the result.
const readline = require("readline");
const { io } = require("socket.io-client");

const [url, count, transport] = process.argv.slice(2);
const options = { forceNew: true, withCredentials: true, ...(transport && { transports: [transport] }) };
const sockets = Array.from({ length: count }, () => io(url, options));

// Clients reconnect by default, so only this number shows a failed attempt or a disconnect.
let failures = 0;
for (const socket of sockets) socket.on("connect_error", () => failures++).on("disconnect", () => failures++);

async function main() {
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    const answers = sockets.map((socket) => socket.timeout(10000).emitWithAck("who").catch(() => null));
    const servers = (await Promise.all(answers)).filter(Boolean);
    const websockets = sockets.filter((socket) => socket.io.engine.transport?.name === "websocket").length;
    console.log(JSON.stringify({ servers, failures, websockets }));
  }
  process.exit();
}
main();
