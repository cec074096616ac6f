// node server.js ADDRESS PORT: socket.io with its defaults, and a few pages.
const fs = require("fs");
const http = require("http");
const { Server } = require("socket.io");

const [address, port] = process.argv.slice(2);
const hostname = require("os").hostname();

const server = http.createServer((request, response) => {
  const isReused = request.socket.isUsed;
  request.socket.isUsed = true;
  if (request.url === "/stall") return;
  if (request.url === "/204") return response.writeHead(204, { "Content-Length": 5 }).end();
  if (request.method !== "POST") return response.end(`${hostname}\n`);
  let body = "";
  request.on("data", (chunk) => (body += chunk));
  request.on("end", () => {
    fs.appendFileSync("seen", `${body}\n`);
    response.end(isReused ? "reused\n" : "new\n");
  });
});
new Server(server).on("connection", (socket) => socket.on("who", (answer) => answer(`${hostname}:${port}`)));
server.listen(port, address);
process.on("SIGTERM", () => process.exit());
