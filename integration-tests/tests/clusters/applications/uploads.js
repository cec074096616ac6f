// node uploads.js URL: stalls three uploads on one HTTP/2 connection, then prints the status of a GET and of a POST on it.
const http2 = require("http2");
const { setTimeout: sleep } = require("timers/promises");

const session = http2.connect(process.argv[2]);
const chunk = Buffer.alloc(20000, "x");
let sent = 0;

async function upload(chunks) {
  const stream = session.request({ ":method": "POST", ":path": "/stall", "content-length": chunks * chunk.length });
  stream.on("response", (headers) => console.log(`an upload ended with ${headers[":status"]}`));
  for (let left = chunks; left > 0; left--, sent++) await new Promise((written) => stream.write(chunk, written));
  stream.end();
}

function status(method, body) {
  const stream = session.request({ ":method": method, ":path": "/" }).end(body);
  const answer = new Promise((resolve) => stream.on("response", (headers) => resolve(headers[":status"])));
  return Promise.race([answer, sleep(5000, "blocked")]);
}

async function main() {
  [1500, 1500, 1500].forEach(upload);
  // Without progress for a second, all buffers on the way are full.
  for (let before = -1; before !== sent; await sleep(1000)) before = sent;
  console.log(`GET ${await status("GET")}, POST ${await status("POST", chunk)}`);
  process.exit();
}
main();
