/** Makes a screenshot small enough for the repository, by reducing it to its 256 most frequent colors. */
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { deflateSync, gzipSync, inflateSync } from "node:zlib";

const SIGNATURE_BYTES = 8;
const RGB = 2;
const INDEXED = 3;
const COLORS = 256;

function* chunksOf(png) {
  for (let at = SIGNATURE_BYTES; at < png.length; at += png.readUInt32BE(at) + 12) {
    yield { type: png.toString("latin1", at + 4, at + 8), data: png.subarray(at + 8, at + 8 + png.readUInt32BE(at)) };
  }
}

function chunk(type, data) {
  const whole = Buffer.concat([Buffer.alloc(4), Buffer.from(type), data, Buffer.alloc(4)]);
  const gzip = gzipSync(whole.subarray(4, -4)); // its trailer has the CRC-32, for which older Node has no function
  whole.writeUInt32BE(data.length);
  whole.writeUInt32BE(gzip.readUInt32LE(gzip.length - 8), whole.length - 4);
  return whole;
}

function paeth(left, up, corner) {
  const [a, b, c] = [left, up, corner].map((value) => Math.abs(left + up - corner - value));
  return a <= b && a <= c ? left : b <= c ? up : corner;
}

const PREDICTORS = [() => 0, (left) => left, (_, up) => up, (left, up) => (left + up) >> 1, paeth];

/** Returns the color of each pixel, row by row. */
function decode(data, width, pixelBytes) {
  const rows = [];
  let above = Buffer.alloc(width * pixelBytes);
  for (let at = 0; at < data.length; at += above.length + 1) {
    const line = data.subarray(at + 1, at + 1 + above.length);
    for (let i = 0; i < line.length; i++) {
      line[i] += PREDICTORS[data[at]](line[i - pixelBytes] ?? 0, above[i], above[i - pixelBytes] ?? 0);
    }
    rows.push(Array.from({ length: width }, (_, x) => line.readUIntBE(x * pixelBytes, 3)));
    above = line;
  }
  return rows;
}

const channels = (color) => [color >> 16, (color >> 8) & 255, color & 255];
const distance = (a, b) => channels(a).reduce((sum, value, index) => sum + (value - channels(b)[index]) ** 2, 0);

export function withPalette(png) {
  const chunks = [...chunksOf(png)];
  const header = Buffer.from(chunks[0].data);
  assert(header[8] === 8 && header[9] & RGB && header[9] !== INDEXED, "the picture must have 8 bits for each of RGB");
  const data = inflateSync(Buffer.concat(chunks.filter(({ type }) => type === "IDAT").map((one) => one.data)));
  const rows = decode(data, header.readUInt32BE(0), header[9] === RGB ? 3 : 4);
  const counts = new Map();
  rows.forEach((row) => row.forEach((color) => counts.set(color, (counts.get(color) ?? 0) + 1)));

  // The many shades of gray at the edges of letters must leave room for the rarer hues.
  const palette = [];
  for (const [color, count] of [...counts].sort((a, b) => b[1] - a[1])) {
    if (palette.length < COLORS && (count > 1000 || palette.every((other) => distance(color, other) > 300))) {
      palette.push(color);
    }
  }
  const nearest = (color) => palette.reduce((a, b) => (distance(color, b) < distance(color, a) ? b : a));
  const indexes = new Map([...counts.keys()].map((color) => [color, palette.indexOf(nearest(color))]));
  const lines = rows.map((row) => Buffer.from([0, ...row.map((color) => indexes.get(color))]));
  header[9] = INDEXED;
  return Buffer.concat([
    png.subarray(0, SIGNATURE_BYTES),
    chunk("IHDR", header),
    chunk("PLTE", Buffer.from(palette.flatMap(channels))),
    chunk("IDAT", deflateSync(Buffer.concat(lines), { level: 9 })),
    chunk("IEND", Buffer.alloc(0)),
  ]);
}
