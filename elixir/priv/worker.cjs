// Generated from src/elixir/serve/worker.ts by `npm run build`. Do not edit.
// \0rolldown/runtime.js
var __create = Object.create;
var __defProp = Object.defineProperty;
var __getOwnPropDesc = Object.getOwnPropertyDescriptor;
var __getOwnPropNames = Object.getOwnPropertyNames;
var __getProtoOf = Object.getPrototypeOf;
var __hasOwnProp = Object.prototype.hasOwnProperty;
var __copyProps = (to, from, except, desc) => {
	if (from && typeof from === "object" || typeof from === "function") for (var keys = __getOwnPropNames(from), i = 0, n = keys.length, key; i < n; i++) {
		key = keys[i];
		if (!__hasOwnProp.call(to, key) && key !== except) __defProp(to, key, {
			get: ((k) => from[k]).bind(null, key),
			enumerable: !(desc = __getOwnPropDesc(from, key)) || desc.enumerable
		});
	}
	return to;
};
var __toESM = (mod, isNodeMode, target) => (target = mod != null ? __create(__getProtoOf(mod)) : {}, __copyProps(isNodeMode || !mod || !mod.__esModule || !__hasOwnProp.call(mod, "default") ? __defProp(target, "default", {
	value: mod,
	enumerable: true
}) : target, mod));
let node_fs = process.getBuiltinModule("node:fs");
let node_module = process.getBuiltinModule("node:module");
let node_path = process.getBuiltinModule("node:path");
let node_url = process.getBuiltinModule("node:url");
let node_buffer = process.getBuiltinModule("node:buffer");
let node_util = process.getBuiltinModule("node:util");
let node_perf_hooks = process.getBuiltinModule("node:perf_hooks");
let node_timers = process.getBuiltinModule("node:timers");
node_timers = __toESM(node_timers, 1);
let node_timers_promises = process.getBuiltinModule("node:timers/promises");
let node_async_hooks = process.getBuiltinModule("node:async_hooks");
let node_net = process.getBuiltinModule("node:net");
let node_tty = process.getBuiltinModule("node:tty");
let node_stream = process.getBuiltinModule("node:stream");
// src/base/package-copies.ts
function sharedAcrossCopies(name, create) {
	const key = Symbol.for(`tsunagi.${name}`);
	if (!(key in globalThis)) Object.defineProperty(globalThis, key, { value: create() });
	return Reflect.get(globalThis, key);
}
function matchAcrossCopies(Base, name) {
	const brand = Symbol.for(`tsunagi.class.${name}`);
	const ownName = (prototype) => Object.getOwnPropertyDescriptor(prototype, "name")?.value;
	function hasInstance(value) {
		if (typeof value !== "object" || value === null || !(brand in value)) return false;
		if (this === Base) return true;
		const wanted = ownName(this.prototype);
		for (let level = Object.getPrototypeOf(value); level !== null; level = Object.getPrototypeOf(level)) if (level === this.prototype || wanted !== void 0 && ownName(level) === wanted) return true;
		return false;
	}
	Object.defineProperty(Base.prototype, brand, { value: true });
	Object.defineProperty(Base, Symbol.hasInstance, { value: hasInstance });
}
// src/base/redact.ts
var MASK = "***";
var SECRET_PARAMETER = /([?&][\w.-]{0,32}(?:pass|pwd|secret|token|key|auth)[\w.-]{0,32}=)[^&]*/gi;
function redactUrl(url) {
	const separator = url.indexOf("://");
	if (separator === -1) return url;
	const start = separator + 3;
	const rest = url.slice(start).replace(SECRET_PARAMETER, `$1${MASK}`);
	const at = rest.lastIndexOf("@");
	if (/^[^/?]*[:&]/.test(rest) && url.split("@").length > rest.split("@").length) return url.slice(0, start) + MASK;
	return url.slice(0, start) + (at === -1 ? rest : MASK + rest.slice(at));
}
// src/base/errors.ts
var TsunagiError = class TsunagiError extends Error {
	code;
	constructor(code, message, init) {
		super(message, init?.cause === void 0 ? void 0 : { cause: init.cause });
		this.code = code;
	}
	static {
		TsunagiError.prototype.name = "TsunagiError";
		matchAcrossCopies(TsunagiError, "TsunagiError");
	}
};
var OptionError = class OptionError extends TsunagiError {
	option;
	value;
	constructor(option, value, expected, message) {
		super("ERR_INVALID_OPTION", message ?? `${option}: expected ${expected}, got ${describe(value)}`);
		this.option = option;
		this.value = typeof value === "string" ? redactUrl(value) : value;
	}
	static {
		OptionError.prototype.name = "OptionError";
	}
};
function errorMessage(error) {
	if (!(error instanceof Error)) return safeString(error);
	const { code, errors, message } = error;
	return safeString(message) || (Array.isArray(errors) ? errors.map(errorMessage).join("; ") : "") || code || error.name;
}
function safeString(thrown) {
	try {
		return String(thrown);
	} catch {
		return describe(thrown);
	}
}
function hasCode(error, code) {
	return error instanceof TsunagiError && error.code === code;
}
function describe(value) {
	switch (typeof value) {
		case "string": {
			const text = redactUrl(value);
			return JSON.stringify(text.length > 60 ? `${text.slice(0, 57)}...` : text);
		}
		case "bigint": return `${value}n`;
		case "function": return `a function${value.name === "" ? "" : ` (${value.name})`}`;
		case "object":
			if (value === null) return "null";
			if (Array.isArray(value)) return `an array of ${value.length}`;
			return `an instance of ${value.constructor?.name ?? "Object"}`;
		default: return String(value);
	}
}
// src/elixir/serve/module-resolver.ts
var ModuleResolver = class {
	require;
	#root;
	#scope;
	constructor(root, scope) {
		this.#root = root;
		this.#scope = scope;
		this.require = (0, node_module.createRequire)((0, node_path.join)(root, "index.js"));
	}
	resolve(name) {
		const found = this.#find(name) ?? this.#findWithQuery(name);
		if (found !== void 0) return found;
		const path = (0, node_path.resolve)(this.#root, name);
		const extension = [
			".mjs",
			".ts",
			".mts",
			".cts"
		].find((it) => (0, node_fs.existsSync)(path + it));
		const hint = extension === void 0 ? "" : `. Did you mean '${name}${extension}'?`;
		throw new Error(`Cannot find module '${name}' in ${this.#root}${hint}`);
	}
	#findWithQuery(name) {
		const start = name.indexOf("?");
		const found = start > 0 ? this.#find(name.slice(0, start)) : void 0;
		return found !== void 0 && "file" in found ? {
			file: found.file,
			query: name.slice(start)
		} : found;
	}
	#find(name) {
		for (const request of this.#requestsFor(name)) try {
			const file = this.require.resolve(request);
			if ((0, node_path.isAbsolute)(file) || this.#scope === "nodejs") return {
				file,
				query: ""
			};
		} catch (error) {
			const { code } = error;
			if (code === "ERR_PACKAGE_PATH_NOT_EXPORTED") return this.#findUnexported(name);
			if (code !== "MODULE_NOT_FOUND") throw error;
		}
	}
	#requestsFor(name) {
		const path = (0, node_path.resolve)(this.#root, name);
		if (this.#scope === "nodejs") return name === "" ? [] : [
			path,
			name,
			(0, node_path.join)(this.#root, name)
		];
		if (!isInside(this.#root, path)) return [];
		return this.#hasPackage(name) ? [path, name] : [path];
	}
	#findUnexported(name) {
		const file = (0, node_path.join)(this.#root, "node_modules", name);
		if (this.#scope === "nodejs" && (0, node_fs.statSync)(file, { throwIfNoEntry: false })?.isFile() === true) return {
			file,
			query: ""
		};
		return { import: () => importFrom(this.#root, name) };
	}
	#hasPackage(name) {
		const [scope = "", ...rest] = name.split("/");
		return (0, node_fs.existsSync)((0, node_path.join)(this.#root, "node_modules", scope, scope.startsWith("@") ? rest[0] ?? "" : ""));
	}
};
function importFrom(folder, name) {
	const file = (0, node_path.join)(folder, "index.cjs");
	const importer = new node_module.Module(file);
	importer._compile("module.exports = (name) => import(name)", file);
	return importer.exports(name);
}
function isInside(folder, path) {
	const relativePath = (0, node_path.relative)(folder, path);
	return relativePath !== "" && relativePath !== ".." && !relativePath.startsWith(`..${node_path.sep}`) && !(0, node_path.isAbsolute)(relativePath);
}
// src/elixir/serve/module-folder.ts
var RELATIVE_IMPORT = /\b(?:from|import|require)\s*\(?\s*['"](\.\.?\/[^'"]+)['"]/g;
var ModuleFolder = class {
	#resolver;
	#loaded = new Map();
	#modified = new Map();
	#isProduction = process.env.NODE_ENV === "production";
	constructor(folder, scope) {
		if (!(0, node_fs.existsSync)(folder)) throw new OptionError("folder", folder, "a folder that exists");
		this.#resolver = new ModuleResolver((0, node_fs.realpathSync)(folder), scope);
	}
	get isOutdated() {
		for (const [file, time] of this.#modified) if (modifiedAt(file) !== time) return true;
		return false;
	}
	load(name) {
		const loaded = this.#loaded.get(name);
		if (loaded !== void 0) return loaded;
		const found = this.#resolver.resolve(name);
		if ("import" in found) return found.import().then((namespace) => this.#cache(name, namespace));
		const { file, query } = found;
		if (!this.#isProduction && (0, node_path.isAbsolute)(file)) this.#watch(file);
		if (query !== "") return import((0, node_url.pathToFileURL)(file).href + query);
		try {
			return this.#cache(name, this.#resolver.require(file));
		} catch (error) {
			const { code } = error;
			if (code !== "ERR_REQUIRE_ASYNC_MODULE" && code !== "ERR_REQUIRE_ESM") throw withFile(error, file);
			return import((0, node_url.pathToFileURL)(file).href).then((namespace) => this.#cache(name, namespace));
		}
	}
	#cache(name, namespace) {
		this.#loaded.set(name, namespace);
		return namespace;
	}
	#watch(file) {
		if (this.#modified.has(file) || file.includes(`${node_path.sep}node_modules${node_path.sep}`)) return;
		this.#modified.set(file, modifiedAt(file));
		const { resolve } = (0, node_module.createRequire)(file);
		for (const [, path = ""] of (0, node_fs.readFileSync)(file, "utf8").matchAll(RELATIVE_IMPORT)) try {
			this.#watch(resolve(path));
		} catch {}
	}
};
function withFile(error, file) {
	if (!(error instanceof SyntaxError)) return error;
	const location = error.stack?.includes(file) === true ? "" : `, in ${file} or a module that it imports`;
	const hint = syntaxErrorHint(file);
	return location === "" && hint === "" ? error : new SyntaxError(`${error.message}${location}${hint}`);
}
function syntaxErrorHint(file) {
	if (/\.[jt]sx$/.test(file)) return ". Node.js cannot run JSX: compile or bundle the file";
	const { typescript } = process.features;
	if (!/\.[cm]?ts$/.test(file) || typescript) return "";
	return `. Node.js ${process.version} cannot run TypeScript: use version 22.18 or newer, or compile the file`;
}
function modifiedAt(file) {
	return (0, node_fs.statSync)(file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
}
// src/base/promise-like.ts
function isPromiseLike(value) {
	return typeof value?.then === "function";
}
// src/erlang/term/type-guards.ts
function isPlainObject(value) {
	if (typeof value !== "object" || value === null) return false;
	const prototype = Object.getPrototypeOf(value);
	return prototype === Object.prototype || prototype === null || Object.getPrototypeOf(prototype) === null;
}
function isMap(value) {
	return value instanceof Map || node_util.types.isMap(value);
}
function isBytes(value) {
	return value instanceof Uint8Array || ArrayBuffer.isView(value) && node_util.types.isUint8Array(value);
}
var kind = Symbol.for("tsunagi.term");
function brandClass(Class, name) {
	Object.defineProperty(Class.prototype, kind, { value: name });
	Object.defineProperty(Class, Symbol.hasInstance, { value: (value) => typeof value === "object" && value !== null && value[kind] === name });
}
function isTermObject(value) {
	return value[kind] !== void 0;
}
var AtomImpl = class AtomImpl {
	static {
		brandClass(AtomImpl, "Atom");
	}
	name;
	id;
	value;
	utf8;
	constructor(name, id) {
		this.name = name;
		this.id = id;
		this.value = specialValues.has(name) ? specialValues.get(name) : this;
		const utf8 = Buffer.allocUnsafeSlow(Buffer.byteLength(name));
		utf8.write(name);
		this.utf8 = utf8;
		Object.freeze(this);
	}
	toString() {
		return this.name;
	}
	toJSON() {
		return this.name;
	}
	[node_util.inspect.custom]() {
		return quoteAtom(this.name);
	}
};
var MAX_RECENT_ATOMS = 4096;
var specialValues = new Map([
	["true", true],
	["false", false],
	["nil", null],
	["undefined", void 0]
]);
var table = sharedAcrossCopies("atom-table.v1", () => {
	const atoms = new Map();
	return {
		AtomClass: AtomImpl,
		atoms,
		collected: new FinalizationRegistry((name) => {
			if (atoms.get(name)?.deref() === void 0) atoms.delete(name);
		}),
		recent: new Map(),
		nextId: 0
	};
});
function atom(name) {
	return table.recent.get(name) ?? remember(table.atoms.get(name)?.deref() ?? createAtom(name));
}
function remember(found) {
	if (table.recent.size >= MAX_RECENT_ATOMS) table.recent.clear();
	table.recent.set(found.name, found);
	return found;
}
function fitsAtom(name) {
	return !isTooLongForAtom(name) && name.isWellFormed();
}
function isTooLongForAtom(name) {
	return name.length > 255 && [...name].length > 255;
}
function createAtom(name) {
	if (isTooLongForAtom(name)) throw new TsunagiError("ERR_ENCODE", `an atom has at most 255 characters, got ${name.length}`);
	if (!name.isWellFormed()) throw new TsunagiError("ERR_ENCODE", `an atom must be well-formed Unicode, got ${JSON.stringify(name)}`);
	const created = new table.AtomClass(name, table.nextId++);
	table.atoms.set(name, new WeakRef(created));
	table.collected.register(created, name);
	return created;
}
function isAtom(value) {
	return value instanceof table.AtomClass;
}
function atomName(value) {
	if (typeof value === "boolean" || value === void 0) return String(value);
	if (value === null) return "nil";
	return isAtom(value) ? value.name : void 0;
}
var AtomClass = table.AtomClass;
var RESERVED_WORDS = new Set("after and andalso band begin bnot bor bsl bsr bxor case catch cond div else end fun if let maybe not of or orelse receive rem try when xor".split(" "));
function quoteAtom(name) {
	if (/^[a-z][a-zA-Z0-9_@]*$/.test(name) && !RESERVED_WORDS.has(name)) return name;
	return `'${escapeText(name, "'")}'`;
}
function escapeText(text, quote) {
	let out = "";
	for (const char of text) {
		const code = char.codePointAt(0);
		if (char === quote || char === "\\") out += `\\${char}`;
		else if (code === 10) out += "\\n";
		else if (code === 13) out += "\\r";
		else if (code === 9) out += "\\t";
		else if (code < 32 || code >= 127 && code < 160) out += `\\x{${code.toString(16)}}`;
		else out += char;
	}
	return out;
}
var SLOTS = 2048;
var slots = new Array(SLOTS).fill(void 0);
function atomFromUtf8(bytes, start, length) {
	let hash = length;
	const end = start + length;
	for (let i = start; i < end; i++) hash = Math.imul(hash, 31) + bytes[i] | 0;
	const slot = (hash ^ hash >>> 11) & SLOTS - 1;
	const known = slots[slot];
	if (known !== void 0 && known.utf8.length === length) {
		const { utf8 } = known;
		let i = 0;
		while (i < length && utf8[i] === bytes[start + i]) i++;
		if (i === length) return known;
	}
	const text = bytes.subarray(start, end);
	if (!(0, node_buffer.isUtf8)(text)) return void 0;
	const name = text.toString("utf8");
	if (isTooLongForAtom(name)) return void 0;
	const found = atom(name);
	slots[slot] = found;
	return found;
}
// src/base/layout.ts
function asBuffer(bytes) {
	return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
function fixed(size, write, read) {
	return {
		write(value) {
			const bytes = Buffer.alloc(size);
			write(bytes, value);
			return bytes;
		},
		read: (bytes, at) => at + size > bytes.length ? void 0 : [read(bytes, at), at + size]
	};
}
function unsigned(size) {
	return fixed(size, (to, value) => to.writeUIntBE(value, 0, size), (from, at) => from.readUIntBE(at, size));
}
unsigned(1);
unsigned(2);
unsigned(4);
// node_modules/fastest-levenshtein/esm/mod.js
/*! fastest-levenshtein

MIT License

Copyright (c) 2020 Kasper Unn Weihe

Permission is hereby granted, free of charge, to any person obtaining a copy
of this software and associated documentation files (the "Software"), to deal
in the Software without restriction, including without limitation the rights
to use, copy, modify, merge, publish, distribute, sublicense, and/or sell
copies of the Software, and to permit persons to whom the Software is
furnished to do so, subject to the following conditions:

The above copyright notice and this permission notice shall be included in all
copies or substantial portions of the Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR
IMPLIED, INCLUDING BUT NOT LIMITED TO THE WARRANTIES OF MERCHANTABILITY,
FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT SHALL THE
AUTHORS OR COPYRIGHT HOLDERS BE LIABLE FOR ANY CLAIM, DAMAGES OR OTHER
LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR OTHERWISE, ARISING FROM,
OUT OF OR IN CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE
SOFTWARE.*/
var peq = new Uint32Array(65536);
var myers_32 = (a, b) => {
	const n = a.length;
	const m = b.length;
	const lst = 1 << n - 1;
	let pv = -1;
	let mv = 0;
	let sc = n;
	let i = n;
	while (i--) peq[a.charCodeAt(i)] |= 1 << i;
	for (i = 0; i < m; i++) {
		let eq = peq[b.charCodeAt(i)];
		const xv = eq | mv;
		eq |= (eq & pv) + pv ^ pv;
		mv |= ~(eq | pv);
		pv &= eq;
		if (mv & lst) sc++;
		if (pv & lst) sc--;
		mv = mv << 1 | 1;
		pv = pv << 1 | ~(xv | mv);
		mv &= xv;
	}
	i = n;
	while (i--) peq[a.charCodeAt(i)] = 0;
	return sc;
};
var myers_x = (b, a) => {
	const n = a.length;
	const m = b.length;
	const mhc = [];
	const phc = [];
	const hsize = Math.ceil(n / 32);
	const vsize = Math.ceil(m / 32);
	for (let i = 0; i < hsize; i++) {
		phc[i] = -1;
		mhc[i] = 0;
	}
	let j = 0;
	for (; j < vsize - 1; j++) {
		let mv = 0;
		let pv = -1;
		const start = j * 32;
		const vlen = Math.min(32, m) + start;
		for (let k = start; k < vlen; k++) peq[b.charCodeAt(k)] |= 1 << k;
		for (let i = 0; i < n; i++) {
			const eq = peq[a.charCodeAt(i)];
			const pb = phc[i / 32 | 0] >>> i & 1;
			const mb = mhc[i / 32 | 0] >>> i & 1;
			const xv = eq | mv;
			const xh = ((eq | mb) & pv) + pv ^ pv | eq | mb;
			let ph = mv | ~(xh | pv);
			let mh = pv & xh;
			if (ph >>> 31 ^ pb) phc[i / 32 | 0] ^= 1 << i;
			if (mh >>> 31 ^ mb) mhc[i / 32 | 0] ^= 1 << i;
			ph = ph << 1 | pb;
			mh = mh << 1 | mb;
			pv = mh | ~(xv | ph);
			mv = ph & xv;
		}
		for (let k = start; k < vlen; k++) peq[b.charCodeAt(k)] = 0;
	}
	let mv = 0;
	let pv = -1;
	const start = j * 32;
	const vlen = Math.min(32, m - start) + start;
	for (let k = start; k < vlen; k++) peq[b.charCodeAt(k)] |= 1 << k;
	let score = m;
	for (let i = 0; i < n; i++) {
		const eq = peq[a.charCodeAt(i)];
		const pb = phc[i / 32 | 0] >>> i & 1;
		const mb = mhc[i / 32 | 0] >>> i & 1;
		const xv = eq | mv;
		const xh = ((eq | mb) & pv) + pv ^ pv | eq | mb;
		let ph = mv | ~(xh | pv);
		let mh = pv & xh;
		score += ph >>> m - 1 & 1;
		score -= mh >>> m - 1 & 1;
		if (ph >>> 31 ^ pb) phc[i / 32 | 0] ^= 1 << i;
		if (mh >>> 31 ^ mb) mhc[i / 32 | 0] ^= 1 << i;
		ph = ph << 1 | pb;
		mh = mh << 1 | mb;
		pv = mh | ~(xv | ph);
		mv = ph & xv;
	}
	for (let k = start; k < vlen; k++) peq[b.charCodeAt(k)] = 0;
	return score;
};
var distance = (a, b) => {
	if (a.length < b.length) {
		const tmp = b;
		b = a;
		a = tmp;
	}
	if (b.length === 0) return a.length;
	if (a.length <= 32) return myers_32(a, b);
	return myers_x(a, b);
};
// src/base/log-throttle.ts
var DEFAULT_MAX_KEYS = 1e3;
var LogThrottle = class {
	#maxKeys;
	#dueAt = new Map();
	constructor(maxKeys = DEFAULT_MAX_KEYS) {
		this.#maxKeys = maxKeys;
	}
	once(key) {
		return this.every(Number.POSITIVE_INFINITY, Number.MIN_SAFE_INTEGER, key);
	}
	every(intervalMs, now, key = "") {
		const dueAt = this.#dueAt.get(key);
		const isDue = dueAt === void 0 ? this.#makeRoom(now) : now >= dueAt;
		if (isDue) this.#dueAt.set(key, now + intervalMs);
		return isDue;
	}
	#makeRoom(now) {
		if (this.#dueAt.size < this.#maxKeys) return true;
		for (const [key, dueAt] of this.#dueAt) if (now >= dueAt) return this.#dueAt.delete(key);
		return false;
	}
};
// src/base/timers.ts
function isFake(timer) {
	return "clock" in timer || "mock" in timer || timer.name.startsWith("bound #");
}
var afterYield = (callback, ...args) => void node_timers_promises.scheduler.yield().then(() => callback(...args));
var setImmediate$1 = isFake(node_timers.default.setImmediate) ? afterYield : node_timers.default.setImmediate;
isFake(process.nextTick) || process.nextTick;
isFake(globalThis.queueMicrotask) || globalThis.queueMicrotask.bind(globalThis);
var { setTimeout, clearTimeout } = node_timers.default;
var timeouts = isFake(setTimeout) || isFake(clearTimeout) ? {
	start(ms, keepAlive, callback, argument) {
		const controller = new AbortController();
		const { wait } = Object.getPrototypeOf(node_timers_promises.scheduler);
		wait.call(node_timers_promises.scheduler, ms, {
			ref: keepAlive,
			signal: controller.signal
		}).then(() => callback(argument), () => {});
		return controller;
	},
	cancel: (controller) => controller.abort()
} : {
	start(ms, keepAlive, callback, argument) {
		const timeout = setTimeout(callback, ms, argument);
		return keepAlive ? timeout : timeout.unref();
	},
	cancel: (timeout) => clearTimeout(timeout)
};
var { now = node_perf_hooks.performance.now } = Object.getPrototypeOf(node_perf_hooks.performance);
var monotonicNow = now.bind(node_perf_hooks.performance);
node_perf_hooks.performance.timeOrigin;
Function.prototype.toString.call(Date.now).includes("[native code]") ? Date.now : process.getBuiltinModule("node:vm").runInNewContext("Date.now");
function integer(min, max, what = "an integer") {
	return (value, option) => {
		if (typeof value !== "number" || !Number.isInteger(value) || value < min || value > max) throw new OptionError(option, value, `${what} from ${min} to ${max}`);
		return value;
	};
}
var duration = (value, option) => {
	if (typeof value !== "number" || !(value >= 0)) throw new OptionError(option, value, "milliseconds (a number that is not negative)");
	return value;
};
var amount = (value, option) => {
	if (typeof value !== "number" || !(value >= 0)) throw new OptionError(option, value, "a number that is not negative");
	return value;
};
function oneOf(...values) {
	return (value, option) => {
		if (!values.includes(value)) throw new OptionError(option, value, `one of ${values.map((v) => JSON.stringify(v)).join(", ")}`);
		return value;
	};
}
function instance(value, option, what, test) {
	if (typeof value === "object" && value !== null && test(value)) return value;
	throw new OptionError(option, void 0, "", `${option}: expected ${what}, got ${typeof value === "string" || option === "options" && ["number", "bigint"].includes(typeof value) ? `a ${typeof value}` : describe(value)}`);
}
var abortSignal = (value, option) => instance(value, option, "an AbortSignal", (it) => "aborted" in it);
function plainObject(value, option, what) {
	return instance(value, option, what, (it) => !Array.isArray(it));
}
function rejectPositionalTtl(options) {
	const type = options instanceof Date ? "Date" : typeof options;
	if (type !== "number" && type !== "bigint" && type !== "string" && type !== "Date") return;
	throw new OptionError("options", void 0, "", `options: expected an object such as { ttl: milliseconds }, got a ${type}`);
}
function rejectUnknownOptions(options, known, path = "") {
	if (options === void 0) return;
	rejectUnknownNames(options, known, path);
	if (path !== "") return;
	const { signal, timeout } = options;
	if (timeout !== void 0 && timeout !== null) duration(timeout, "timeout");
	if (signal !== void 0 && signal !== null) abortSignal(signal, "signal");
}
function rejectUnknownNames(options, known, path) {
	if (!isOptionsObject(options, known)) {
		if (known.includes("ttl")) rejectPositionalTtl(options);
		const option = path.slice(0, -1) || "options";
		throw new OptionError(option, void 0, "", `${option}: expected an object such as { ${known.join(", ")} }, got ${describeArgument(options)}`);
	}
	for (const name of Object.keys(options)) {
		if (known.includes(name)) continue;
		const message = `${path}${name}: there is no such option (${hintFor(name, known, path)})`;
		throw new OptionError(`${path}${name}`, void 0, "", message);
	}
}
function isOptionsObject(given, known) {
	if (typeof given !== "object" || given === null) return false;
	const prototype = Object.getPrototypeOf(given);
	if (prototype === Object.prototype || prototype === null || Object.getPrototypeOf(prototype) === null) return true;
	return isOrdinaryObject(given) && (Object.keys(given).length > 0 || known.some((name) => name in given));
}
function isOrdinaryObject(value) {
	return Object.prototype.toString.call(value) === "[object Object]";
}
function describeArgument(given) {
	if (given === null) return "null";
	if (typeof given !== "object") return `a ${typeof given}`;
	if (isPromiseLike(given)) return "a promise";
	const type = given.constructor?.name || "Object";
	if (type !== "Object") return `${/^[AEIO]/.test(type) ? "an" : "a"} ${type}`;
	const keys = Object.keys(given);
	return keys.length === 0 ? "an object" : `{ ${keys.join(", ")} }`;
}
new LogThrottle();
function hintFor(name, known, path) {
	const similar = findSimilar(name, known);
	return similar === void 0 ? `known options are ${known.join(", ")}` : `did you mean ${path}${similar}?`;
}
function findSimilar(name, known) {
	const distanceTo = (candidate) => distance(candidate.toLowerCase(), name.toLowerCase());
	const [nearest = ""] = known.toSorted((a, b) => distanceTo(a) - distanceTo(b));
	return distanceTo(nearest) > 2 ? void 0 : nearest;
}
// src/base/limits.ts
var KiB = 1024;
var MiB = 1024 * KiB;
var defaults = {
	frameBytes: 128 * MiB,
	handshakeBytes: 4 * KiB,
	termDepth: 2e3,
	termCount: 16e6,
	inflatedBytes: 64 * MiB,
	fragmentedBytes: 256 * MiB,
	fragmentSequences: 256,
	pendingHandshakes: 128,
	failedHandshakes: 100,
	mailboxMessages: 1e6,
	mailboxBytes: 256 * MiB,
	peerTies: 1e6,
	linkHighWater: MiB,
	linkMax: 256 * MiB,
	spawnedPerPeer: 1e4,
	callMetaBytes: 16 * KiB,
	dialQueue: 1e4,
	topologyNames: 1e4,
	epmdConnections: 1e3,
	keyAtoms: 1e4,
	peerAtoms: 1e5,
	globalEntries: 1e6,
	pgMembers: 1e6,
	functionBytes: 256 * KiB,
	storeRequests: 25e4,
	storeRequestBytes: 256 * MiB,
	storeLeases: 1e5,
	actors: 25e4,
	actorMailbox: 5e3,
	actorStateBytes: MiB,
	actorWriteBytes: 8 * MiB,
	actorBackgroundTasks: 32,
	connectionMessageBytes: MiB,
	connectionReceiveBytes: 4 * MiB,
	connectionSendBytes: 16 * MiB,
	connectionDataBytes: 16 * KiB
};
var defaultLimits = Object.freeze(defaults);
var MAX_WRITE_BYTES = 64 * MiB;
var LIMIT_NAMES = Object.keys(defaults);
function resolveLimits(value, check) {
	const given = plainObject(value, "limits", "an object of limits");
	rejectUnknownOptions(given, LIMIT_NAMES, "limits.");
	const limits = { ...defaults };
	for (const [name, limit] of Object.entries(given)) if (limit !== void 0) limits[name] = check(limit, `limits.${name}`);
	return limits;
}
function key(name, following = [], integerAt) {
	return {
		atom: atom(name),
		isKey: true,
		following,
		integerAt
	};
}
var BYTE = [97, 0];
var WORD = [
	98,
	0,
	0,
	0,
	0
];
var PARTS = [
	key("__struct__"),
	{
		...key("Elixir.DateTime"),
		isKey: false
	},
	key("calendar"),
	{
		...key("Elixir.Calendar.ISO"),
		isKey: false
	},
	key("year", WORD, 0),
	...[
		"month",
		"day",
		"hour",
		"minute",
		"second"
	].map((name) => key(name, BYTE, 0)),
	key("microsecond", [
		104,
		2,
		...WORD,
		97,
		3
	], 2),
	key("time_zone", [
		109,
		0,
		0,
		0,
		7,
		...Buffer.from("Etc/UTC")
	]),
	key("zone_abbr", [
		109,
		0,
		0,
		0,
		3,
		...Buffer.from("UTC")
	]),
	key("utc_offset", BYTE),
	key("std_offset", BYTE)
];
var MAX_PATTERN_BYTES = PARTS.reduce((sum, part) => sum + 2 + part.atom.utf8.length + part.following.length, 0);
var WHOLE_SECOND_SAVING = WORD.length - BYTE.length;
var MIN_YEAR = 256;
var MAX_YEAR = 9999;
var MIN_TIME_MS = Date.UTC(MIN_YEAR, 0);
var END_TIME_MS = Date.UTC(MAX_YEAR + 1, 0);
function fitsDatePattern(timeMs) {
	return timeMs >= MIN_TIME_MS && timeMs < END_TIME_MS;
}
var fields = [
	0,
	0,
	0,
	0,
	0,
	0,
	0
];
var DatePattern = class {
	#bytes = new Uint8Array(MAX_PATTERN_BYTES);
	#view = new DataView(this.#bytes.buffer);
	#length = 0;
	#offsets = [
		0,
		0,
		0,
		0,
		0,
		0,
		0
	];
	#indexes = PARTS.map(() => -1);
	prepare(indexOf) {
		for (let i = 0; i < PARTS.length; i++) {
			const { atom, isKey } = PARTS[i];
			const index = indexOf(atom, isKey);
			if (index !== this.#indexes[i]) this.#length = 0;
			this.#indexes[i] = index;
		}
		if (this.#length === 0) this.#build();
		return this;
	}
	#build() {
		const bytes = this.#bytes;
		let at = 0;
		let field = 0;
		for (let i = 0; i < PARTS.length; i++) {
			const { atom, following, integerAt } = PARTS[i];
			const index = this.#indexes[i];
			bytes[at++] = index < 0 ? 119 : 82;
			bytes[at++] = index < 0 ? atom.utf8.length : index;
			if (index < 0) for (const byte of atom.utf8) bytes[at++] = byte;
			if (integerAt !== void 0) this.#offsets[field++] = at + integerAt;
			for (const byte of following) bytes[at++] = byte;
		}
		this.#length = at;
	}
	#fill() {
		const view = this.#view;
		const offsets = this.#offsets;
		view.setInt32(offsets[0] + 1, fields[0]);
		for (let i = 1; i < 6; i++) view.setUint8(offsets[i] + 1, fields[i]);
		view.setInt32(offsets[6] + 1, fields[6]);
	}
	write(out, timeMs) {
		out.ensure(MAX_PATTERN_BYTES);
		splitTime(timeMs);
		this.#fill();
		const { bytes, position } = out;
		bytes.set(this.#bytes, position);
		out.position += this.#length;
		if (fields[6] > 0) return;
		const at = position + this.#offsets[6];
		bytes[at] = 97;
		bytes.copyWithin(at + BYTE.length, at + WORD.length, out.position);
		out.position -= WHOLE_SECOND_SAVING;
	}
	read(input) {
		const { view, position, end } = input;
		const offsets = this.#offsets;
		const split = offsets[6];
		if (position + split + BYTE.length > end) return void 0;
		const saved = view.getUint16(position + split) === 24832 ? WHOLE_SECOND_SAVING : 0;
		if (position + this.#length - saved > end) return void 0;
		fields[0] = view.getInt32(position + offsets[0] + 1);
		for (let i = 1; i < 6; i++) fields[i] = view.getUint8(position + offsets[i] + 1);
		fields[6] = saved > 0 ? 0 : view.getInt32(position + split + 1);
		const timeMs = joinTime();
		if (timeMs === void 0) return void 0;
		this.#fill();
		const rest = saved > 0 ? split + WORD.length : split;
		if (!this.#equals(view, position, 0, split) || !this.#equals(view, position - saved, rest, this.#length)) return void 0;
		input.position = position + this.#length - saved;
		return new Date(timeMs);
	}
	#equals(view, offset, from, to) {
		const own = this.#view;
		const last = to - 4;
		for (let i = from; i < last; i += 4) if (own.getInt32(i, true) !== view.getInt32(offset + i, true)) return false;
		return own.getInt32(last, true) === view.getInt32(offset + last, true);
	}
};
var INLINE_DATE = new DatePattern().prepare(() => -1);
var DAY_MS = 864e5;
var DAYS_IN_400_YEARS = 146097;
var DAYS_TO_EPOCH = 719468;
function daysBeforeYear(year) {
	return year * 365 + (year >> 2) - (year / 100 | 0) + (year / 400 | 0);
}
function daysBeforeMonth(sinceMarch) {
	return (153 * sinceMarch + 2) / 5 | 0;
}
function monthStart(year, month) {
	const isEarly = month < 3;
	return daysBeforeYear(isEarly ? year - 1 : year) + daysBeforeMonth(isEarly ? month + 9 : month - 3) - DAYS_TO_EPOCH;
}
function splitTime(timeMs) {
	const sinceEpoch = Math.floor(timeMs / DAY_MS);
	const ms = timeMs - sinceEpoch * DAY_MS | 0;
	const days = sinceEpoch + DAYS_TO_EPOCH | 0;
	let year = (days + 2) * 400 / DAYS_IN_400_YEARS | 0;
	if (daysBeforeYear(year) > days) year--;
	const dayOfYear = days - daysBeforeYear(year);
	const sinceMarch = (5 * dayOfYear + 2) / 153 | 0;
	fields[0] = sinceMarch < 10 ? year : year + 1;
	fields[1] = sinceMarch < 10 ? sinceMarch + 3 : sinceMarch - 9;
	fields[2] = dayOfYear - daysBeforeMonth(sinceMarch) + 1;
	fields[3] = ms / 36e5 | 0;
	fields[4] = (ms / 6e4 | 0) % 60;
	fields[5] = (ms / 1e3 | 0) % 60;
	fields[6] = ms % 1e3 * 1e3;
}
function joinTime() {
	const { 0: year, 1: month, 2: day, 3: hour, 4: minute, 5: second, 6: microsecond } = fields;
	if (year < MIN_YEAR || year > MAX_YEAR || month < 1 || month > 12 || day < 1) return void 0;
	if (hour > 23 || minute > 59 || second > 59 || microsecond < 0 || microsecond > 999999) return void 0;
	const days = monthStart(year, month) + day - 1;
	if (day > 28 && days >= monthStart(year, month + 1)) return void 0;
	return days * DAY_MS + ((hour * 60 + minute) * 60 + second) * 1e3 + (microsecond / 1e3 | 0);
}
// src/erlang/term/errors.ts
var DecodeError = class DecodeError extends TsunagiError {
	offset;
	constructor(message, offset) {
		super("ERR_DECODE", offset === void 0 ? message : `${message} (at byte ${offset})`);
		this.offset = offset ?? 0;
	}
	static {
		DecodeError.prototype.name = "DecodeError";
	}
};
var TermLimitError = class extends DecodeError {
	reason;
	constructor(message, offset, limit) {
		super(message, offset);
		this.reason = `${message} (limits.${limit})`;
	}
};
var EncodeError = class EncodeError extends TsunagiError {
	path;
	constructor(message, path = "") {
		super("ERR_ENCODE", path === "" ? message : `${message}, at ${path}`);
		this.path = path;
	}
	static of(error, element) {
		const prefix = `[${element}]`;
		if (!(error instanceof EncodeError) || !error.path.startsWith(prefix)) return error;
		const message = error.message.slice(0, -`, at ${error.path}`.length);
		return new EncodeError(message, error.path.slice(prefix.length));
	}
	static {
		EncodeError.prototype.name = "EncodeError";
	}
};
var TOO_DEEP = `a value and its envelope are nested deeper than 2000 levels, or the value contains itself`;
function tooDeep() {
	return new EncodeError(TOO_DEEP);
}
var CONTEXT_CHARS = 40;
(class ParseError extends TsunagiError {
	offset;
	line;
	column;
	hint;
	constructor(problem, text, offset, hint) {
		const start = offset === 0 ? 0 : text.lastIndexOf("\n", offset - 1) + 1;
		const end = text.indexOf("\n", offset);
		const line = text.slice(0, start).split("\n").length;
		const column = [...text.slice(start, offset)].length + 1;
		const advice = hint === void 0 ? "" : `: ${hint}`;
		const excerpt = formatExcerpt(text.slice(start, end === -1 ? text.length : end), offset - start);
		super("ERR_PARSE", `${problem} (line ${line}, column ${column})${advice}\n${excerpt}`);
		this.offset = offset;
		this.line = line;
		this.column = column;
		this.hint = hint;
	}
	static {
		ParseError.prototype.name = "ParseError";
	}
});
function formatExcerpt(line, at) {
	const from = Math.max(0, at - CONTEXT_CHARS);
	const before = `${from > 0 ? "…" : ""}${sanitize(line.slice(from, at))}`;
	return `  ${before}${`${sanitize(line.slice(at, at + CONTEXT_CHARS))}${at + CONTEXT_CHARS < line.length ? "…" : ""}`}\n  ${" ".repeat([...before].length)}^`;
}
function sanitize(text) {
	return text.toWellFormed().replace(/\p{Cc}/gu, " ");
}
// src/erlang/term/opaque-value.ts
var hasAnyFailed = false;
var OpaqueValue = class {
	type;
	value;
	#failure;
	constructor(type, value, failure) {
		this.type = type;
		this.value = value;
		this.#failure = failure;
		hasAnyFailed ||= failure !== void 0;
	}
	get error() {
		return this.#failure === void 0 ? void 0 : new DecodeError(this.#failure);
	}
};
function findTypeFailure(value) {
	return hasAnyFailed ? findFailed(value)?.error : void 0;
}
function checkRestored(value) {
	const failure = findTypeFailure(value);
	if (failure !== void 0) throw failure;
	return value;
}
function findFailed(root) {
	const values = new Set([root]);
	for (const value of values) {
		if (value instanceof OpaqueValue && value.error !== void 0) return value;
		for (const part of partsOf(value)) if (typeof part === "object") values.add(part);
	}
}
function partsOf(value) {
	if (Array.isArray(value) || value instanceof Map || value instanceof Set) return value;
	if (value instanceof AggregateError) return [value.cause, value.errors];
	if (value instanceof Error) return [value.cause];
	return isPlainObject(value) ? Object.values(value) : [];
}
// src/erlang/term/printer.ts
function printValue(value, options = {}) {
	const pieces = new Printer(options).run(value);
	if (options.indent === void 0 || options.indent <= 0) return pieces.map(({ text }) => text).join("");
	return wrapLines(pieces, options.width ?? 80, options.indent);
}
var ELLIPSIS = "...";
var Printer = class {
	#depth;
	#limit;
	#pieces = [];
	#ancestors = new Set();
	#length = 0;
	constructor({ depth, length }) {
		this.#depth = Math.min(depth ?? defaultLimits.termDepth, defaultLimits.termDepth);
		this.#limit = length ?? Number.POSITIVE_INFINITY;
	}
	run(term) {
		const root = this.#value(term);
		const stack = root === void 0 ? [] : [root];
		for (let container = stack.at(-1); container !== void 0; container = stack.at(-1)) {
			const nested = container.next().value;
			if (nested === void 0) stack.pop();
			else stack.push(nested);
		}
		return this.#pieces;
	}
	#add(piece) {
		this.#pieces.push(piece);
		this.#length += piece.text.length;
	}
	#text(text) {
		this.#add({
			kind: "text",
			text
		});
	}
	#value(value) {
		const shape = this.#shape(value);
		if (typeof shape === "string") this.#text(this.#truncate(shape));
		else if (this.#ancestors.has(value)) this.#text("#Circular");
		else if (this.#ancestors.size >= this.#depth) this.#text(ELLIPSIS);
		else return this.#container(value, shape);
	}
	*#container(value, shape) {
		const start = this.#length;
		const open = {
			kind: "open",
			text: shape.open,
			length: 0,
			leaves: true
		};
		this.#ancestors.add(value);
		this.#add(open);
		let isFirst = true;
		for (const [separator, part] of shape.parts) {
			const followsKey = separator === " => " || separator === " = ";
			if (!isFirst) this.#add({
				kind: followsKey ? "text" : "break",
				text: separator
			});
			isFirst = false;
			if (followsKey) open.leaves = false;
			if (this.#length >= this.#limit) {
				this.#text(ELLIPSIS);
				break;
			}
			const nested = this.#value(part);
			if (nested === void 0) continue;
			open.leaves = false;
			yield nested;
		}
		this.#ancestors.delete(value);
		this.#add({
			kind: "close",
			text: shape.close
		});
		open.length = this.#length - start;
	}
	#shape(value) {
		const name = atomName(value);
		if (name !== void 0) return quoteAtom(name);
		switch (typeof value) {
			case "number":
				if (!Number.isFinite(value)) return `#Number<${value}>`;
				return Number.isSafeInteger(value) && !Object.is(value, -0) ? String(value) : floatText(value);
			case "bigint": return String(value);
			case "string": return this.#string(value);
			case "object": return this.#object(value);
			default: return notATerm(value);
		}
	}
	#object(value) {
		if (isPrintable(value)) return value[printed]();
		if (isBytes(value)) return this.#bytes(value);
		if (Array.isArray(value)) return {
			open: "[",
			close: "]",
			parts: commaSeparated(value)
		};
		if (isMap(value)) return {
			open: "#{",
			close: "}",
			parts: paired(value, " => ")
		};
		if (!isPlainObject(value)) return builtInShape(value) ?? notATerm(value);
		return {
			open: "#{",
			close: "}",
			parts: paired(properties(value), " => ")
		};
	}
	get #remaining() {
		return Math.max(0, this.#limit - this.#length);
	}
	#string(value) {
		const text = value.length > this.#remaining ? value.slice(0, this.#remaining).replace(/[\ud800-\udbff]$/, "") : value;
		if (!text.isWellFormed()) return notATerm(value);
		const more = text.length < value.length ? ELLIPSIS : "";
		if (text === "") return `<<${more}>>`;
		if (/[\uFFFE\uFFFF]/.test(text)) return this.#bytes(Buffer.from(value, "utf8"));
		const kind = /[^\0-\x7f]/.test(text) ? "/utf8" : "";
		return `<<"${escapeText(text, "\"")}"${kind}${more}>>`;
	}
	#bytes(bytes) {
		const shown = bytes.length * 4 > this.#remaining ? Math.floor(this.#remaining / 4) : bytes.length;
		if (shown === bytes.length) return `<<${bytes.join(",")}>>`;
		return `<<${[...bytes.subarray(0, shown), ELLIPSIS].join(",")}>>`;
	}
	#truncate(text) {
		return text.length > this.#remaining + 40 ? `${text.slice(0, this.#remaining).toWellFormed()}${ELLIPSIS}` : text;
	}
};
function* properties(value) {
	for (const name of Object.keys(value)) yield [new Verbatim(quoteAtom(name)), value[name]];
}
function builtInShape(value) {
	if (value instanceof OpaqueValue) return {
		open: `#${quoteAtom(value.type)}<`,
		close: ">",
		parts: commaSeparated([value.value])
	};
	if (node_util.types.isSet(value)) return {
		open: "#Set<[",
		close: "]>",
		parts: commaSeparated(value)
	};
	if (node_util.types.isDate(value)) return `#Date<${value.toJSON() ?? "invalid"}>`;
	if (node_util.types.isRegExp(value)) return `#RegExp<${String(value)}>`;
	if (value instanceof URL) return `#URL<${value.href}>`;
	if (value instanceof Error) return `#Error<${escapeText(String(value), ">")}>`;
	if (!ArrayBuffer.isView(value) && !node_util.types.isArrayBuffer(value)) return void 0;
	return `#${value.constructor.name}<${value.byteLength} bytes>`;
}
function notATerm(value) {
	return `#NotATerm<${describe(value)}>`;
}
function floatText(value) {
	if (value < 0 || Object.is(value, -0)) return `-${floatText(-value)}`;
	if (value === 0) return "0.0";
	const [mantissa, power] = value.toExponential().split("e");
	const digits = mantissa.replace(".", "");
	const exponent = Number(power);
	const scientific = `${digits[0]}.${digits.slice(1) || "0"}e${exponent}`;
	if (value >= 2 ** 53) return scientific;
	const plain = positional(digits, exponent);
	return plain.length <= scientific.length ? plain : scientific;
}
function positional(digits, exponent) {
	if (exponent < 0) return `0.${"0".repeat(-exponent - 1)}${digits}`;
	return `${digits.slice(0, exponent + 1).padEnd(exponent + 1, "0")}.${digits.slice(exponent + 1) || "0"}`;
}
function wrapLines(pieces, width, step) {
	const levels = [];
	let level = {
		indent: 0,
		broken: false,
		packed: false
	};
	let out = "";
	let column = 0;
	const newLine = (indent) => {
		out += `\n${" ".repeat(indent)}`;
		column = indent;
	};
	for (const [i, piece] of pieces.entries()) {
		if (piece.kind === "close") {
			const { broken } = level;
			level = levels.pop();
			if (broken) newLine(level.indent);
		}
		out += piece.text;
		column += piece.text.length;
		if (piece.kind === "open") {
			const fits = column - piece.text.length + piece.length < width;
			const whole = levels.length > 0 && !level.broken || fits || pieces[i + 1]?.kind === "close";
			levels.push(level);
			level = {
				indent: level.indent + (whole ? 0 : step),
				broken: !whole,
				packed: piece.leaves
			};
			if (level.broken) newLine(level.indent);
		} else if (piece.kind === "break" && level.broken) {
			const next = pieces[i + 1]?.text.length ?? 0;
			if (level.packed && column + 1 + next < width) {
				out += " ";
				column++;
			} else newLine(level.indent);
		}
	}
	return out;
}
var printed = Symbol("tsunagi.printed");
var TermObject = class {
	toString() {
		return printValue(this);
	}
	[node_util.inspect.custom]() {
		return this.toString();
	}
};
function isPrintable(value) {
	return typeof value[printed] === "function";
}
var Verbatim = class {
	#text;
	constructor(text) {
		this.#text = text;
	}
	[printed]() {
		return this.#text;
	}
};
function* commaSeparated(elements) {
	for (const element of elements) yield [",", element];
}
function* paired(pairs, between) {
	for (const [key, value] of pairs) {
		yield [",", key];
		yield [between, value];
	}
}
// src/erlang/term/identifiers.ts
var Identifier = class {
	nodeAtom;
	creation;
	constructor(node, creation) {
		this.nodeAtom = typeof node === "string" ? atom(node) : node;
		this.creation = creation;
	}
	get node() {
		return this.nodeAtom.name;
	}
	toString() {
		const [kind, numbers] = this.parts;
		return `#${kind}<${quoteAtom(this.nodeAtom.name)}.${numbers}/${this.creation}>`;
	}
	toJSON() {
		return this.toString();
	}
	[node_util.inspect.custom]() {
		return this.toString();
	}
	[printed]() {
		return this.toString();
	}
};
var Pid = class Pid extends Identifier {
	static {
		brandClass(Pid, "Pid");
	}
	id;
	serial;
	constructor(node, id, serial, creation) {
		super(node, creation);
		this.id = id;
		this.serial = serial;
	}
	get key() {
		return `${this.id}.${this.serial}.${this.creation}@${this.nodeAtom.name}`;
	}
	equals(other) {
		return other === this || other instanceof Pid && other.id === this.id && other.serial === this.serial && other.creation === this.creation && other.nodeAtom === this.nodeAtom;
	}
	get parts() {
		return ["Pid", `${this.id}.${this.serial}`];
	}
};
var Port = class Port extends Identifier {
	static {
		brandClass(Port, "Port");
	}
	id;
	constructor(node, id, creation) {
		super(node, creation);
		this.id = id;
	}
	get key() {
		return `${this.id}.${this.creation}@${this.nodeAtom.name}`;
	}
	equals(other) {
		return other instanceof Port && other.key === this.key;
	}
	get parts() {
		return ["Port", `${this.id}`];
	}
};
var Reference = class Reference extends Identifier {
	static {
		brandClass(Reference, "Reference");
	}
	words;
	constructor(node, words, creation) {
		if (words.length < 1 || words.length > 5) throw new RangeError(`a reference has 1 to 5 words, got ${words.length}`);
		super(node, creation);
		this.words = words;
	}
	get key() {
		return `${this.words.join(".")}.${this.creation}@${this.nodeAtom.name}`;
	}
	equals(other) {
		return other === this || other instanceof Reference && other.key === this.key;
	}
	get parts() {
		return ["Ref", this.words.join(".")];
	}
};
// src/erlang/term/error-values.ts
var STANDARD_ERRORS = [
	AggregateError,
	EvalError,
	RangeError,
	ReferenceError,
	SyntaxError,
	TypeError,
	URIError
];
var RESERVED_FIELDS = new Set([
	"name",
	"message",
	"code",
	"cause",
	"stack",
	"__proto__",
	"constructor"
]);
function aggregatedErrors(error) {
	const { name, errors } = error;
	return (error instanceof AggregateError || name === "AggregateError") && Array.isArray(errors) ? errors : void 0;
}
function createError(Class, parts) {
	const { code, cause, errors, fields } = parts;
	const name = typeof parts.name === "string" ? parts.name : "Error";
	const message = typeof parts.message === "string" ? parts.message : "";
	const { stackTraceLimit } = Error;
	Reflect.set(Error, "stackTraceLimit", void 0);
	const error = Class === DOMException ? new DOMException(message, name) : Reflect.construct(Error, [message], Class);
	Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
	const define = (key, value, enumerable) => {
		Object.defineProperty(error, key, {
			value,
			enumerable,
			writable: true,
			configurable: true
		});
	};
	define("name", name, false);
	define("stack", message === "" ? name : `${name}: ${message}`, false);
	if (typeof code === "string" || typeof code === "number") define("code", code, true);
	if (cause !== void 0) define("cause", cause, false);
	if (error instanceof AggregateError) define("errors", Array.isArray(errors) ? errors : [], false);
	for (const [key, field] of Object.entries(isPlainObject(fields) ? fields : {})) if (!RESERVED_FIELDS.has(key) && !hasMethod(Class, key)) define(key, removeProtoKeys(field), true);
	return error;
}
function hasMethod(Class, key) {
	for (let level = Class.prototype; level !== null; level = Object.getPrototypeOf(level)) if (typeof Object.getOwnPropertyDescriptor(level, key)?.value === "function") return true;
	return false;
}
function removeProtoKeys(value) {
	if (isPlainObject(value)) {
		Reflect.deleteProperty(value, "__proto__");
		for (const item of Object.values(value)) removeProtoKeys(item);
	} else if (Array.isArray(value) || node_util.types.isMap(value) || node_util.types.isSet(value)) for (const item of value) removeProtoKeys(item);
	return value;
}
// src/erlang/term/encode-limits.ts
var EncodeLimits = class {
	bytes;
	parts;
	explanation;
	constructor({ bytes, parts, explanation }) {
		this.bytes = bytes;
		this.parts = parts;
		this.explanation = explanation;
	}
};
var BUFFER_LIMITS = new EncodeLimits({
	bytes: 2 ** 31 - 2 ** 20,
	parts: Number.POSITIVE_INFINITY,
	explanation: "the most that one buffer can hold"
});
new EncodeLimits({
	bytes: MAX_WRITE_BYTES,
	parts: defaultLimits.termCount,
	explanation: "the most that a store can write at once. Split it into smaller values"
});
function messageLimits({ fragmentedBytes, termCount }) {
	return new EncodeLimits({
		bytes: Math.min(BUFFER_LIMITS.bytes, Math.max(fragmentedBytes, defaultLimits.fragmentedBytes)),
		parts: Math.max(termCount, defaultLimits.termCount),
		explanation: "the most that a message can carry (limits.fragmentedBytes)"
	});
}
messageLimits(defaultLimits);
function tooManyBytes({ bytes, explanation }) {
	return new TsunagiError("ERR_LIMIT", `a value is too large: its encoding exceeds ${bytes} bytes, ${explanation}`);
}
function tooManyParts({ parts }) {
	return new TsunagiError("ERR_LIMIT", `${`a value has more than ${parts} elements and fields, so it could not be read back (limits.termCount)`}. Split it, or keep numbers in a typed array`);
}
// src/erlang/term/type-registry.ts
var TYPES = Symbol("types");
function typesOf(terms) {
	return terms?.[TYPES];
}
var TERM_OPTIONS = [
	...[
		"binaries",
		"maps",
		"floats",
		"atoms"
	],
	"keys",
	"values"
];
var checkBinaries = oneOf("auto", "buffer", "string", "bytes");
var checkMaps = oneOf("auto", "object", "map");
var checkFloats = oneOf("number", "exact");
var checkAtoms = oneOf("atoms", "strings");
var checkKeys = oneOf("atoms", "strings");
var checkValues = oneOf("terms", "json");
function checkTermOptions(given, path, known = TERM_OPTIONS) {
	if (given === void 0) return;
	rejectUnknownOptions(given, known, path);
	const { binaries, maps, floats, atoms, keys, values } = given;
	if (binaries !== void 0) checkBinaries(binaries, `${path}binaries`);
	if (maps !== void 0) checkMaps(maps, `${path}maps`);
	if (floats !== void 0) checkFloats(floats, `${path}floats`);
	if (atoms !== void 0) checkAtoms(atoms, `${path}atoms`);
	if (keys !== void 0) checkKeys(keys, `${path}keys`);
	if (values !== void 0) checkValues(values, `${path}values`);
}
function print(term, options = {}) {
	rejectUnknownOptions(options, [
		"depth",
		"length",
		"indent",
		"width"
	]);
	for (const [name, value] of Object.entries(options)) if (value !== void 0) amount(value, name);
	return printValue(term, options);
}
var Tuple = class Tuple extends Array {
	static {
		brandClass(Tuple, "Tuple");
	}
	toJSON() {
		return Array.from(this);
	}
	toString() {
		return print(this);
	}
	[node_util.inspect.custom]() {
		return print(this);
	}
	[printed]() {
		return {
			open: "{",
			close: "}",
			parts: commaSeparated(this)
		};
	}
};
function tuple(...elements) {
	const result = new Tuple(elements.length);
	for (let i = 0; i < elements.length; i++) result[i] = elements[i];
	return result;
}
var Envelope = class extends Tuple {};
function isTuple(value) {
	return value instanceof Tuple;
}
function isMapLike(value) {
	return isMap(value) || isPlainObject(value);
}
function* entries(map) {
	if (isMap(map)) yield* map;
	else for (const [name, value] of Object.entries(map)) yield [atom(name), value];
}
var ImproperList = class ImproperList extends TermObject {
	static {
		brandClass(ImproperList, "ImproperList");
	}
	elements;
	tail;
	constructor(elements, tail) {
		super();
		if (elements.length === 0) throw new RangeError("an ImproperList needs at least one element");
		if (Array.isArray(tail) && !isTuple(tail) || tail instanceof ImproperList) throw new RangeError("the tail of an ImproperList must not be a list");
		this.elements = elements;
		this.tail = tail;
	}
	[printed]() {
		return {
			open: "[",
			close: "]",
			parts: this.#parts()
		};
	}
	*#parts() {
		yield* commaSeparated(this.elements);
		yield ["|", this.tail];
	}
};
var Float = class Float extends TermObject {
	static {
		brandClass(Float, "Float");
	}
	value;
	constructor(value) {
		super();
		if (!Number.isFinite(value)) throw new RangeError(`a Float must be finite, got ${value}`);
		this.value = value;
	}
	valueOf() {
		return this.value;
	}
	[printed]() {
		return floatText(this.value);
	}
};
var Bitstring = class Bitstring extends TermObject {
	static {
		brandClass(Bitstring, "Bitstring");
	}
	bytes;
	bits;
	constructor(bytes, bits) {
		super();
		if (!Number.isInteger(bits) || bits < 1 || bits > 7 || bytes.length === 0) throw new RangeError("a Bitstring needs at least one byte, and 1 to 7 bits in the last one");
		const last = bytes.length - 1;
		const masked = bytes[last] & 255 << 8 - bits & 255;
		this.bytes = masked === bytes[last] ? bytes : Uint8Array.from(bytes);
		this.bytes[last] = masked;
		this.bits = bits;
	}
	get bitLength() {
		return (this.bytes.length - 1) * 8 + this.bits;
	}
	[printed]() {
		const last = this.bytes.at(-1) >> 8 - this.bits;
		return `<<${[...this.bytes.subarray(0, -1), `${last}:${this.bits}`].join(",")}>>`;
	}
};
var NativeRecord = class NativeRecord extends TermObject {
	static {
		brandClass(NativeRecord, "NativeRecord");
	}
	module;
	name;
	flags;
	fields;
	constructor(module, name, fields, flags = 0) {
		super();
		this.module = module;
		this.name = name;
		this.fields = fields;
		this.flags = flags;
	}
	get exported() {
		return (this.flags & 1) === 1;
	}
	[printed]() {
		return {
			open: `#${quoteAtom(this.module.name)}:${quoteAtom(this.name.name)}{`,
			close: "}",
			parts: paired(this.fields, " = ")
		};
	}
};
var ExternalFun = class ExternalFun extends TermObject {
	static {
		brandClass(ExternalFun, "ExternalFun");
	}
	module;
	function;
	arity;
	constructor(module, fn, arity) {
		super();
		this.module = module;
		this.function = fn;
		this.arity = arity;
	}
	[printed]() {
		return `fun ${quoteAtom(this.module.name)}:${quoteAtom(this.function.name)}/${this.arity}`;
	}
};
var Fun = class Fun extends TermObject {
	static {
		brandClass(Fun, "Fun");
	}
	fields;
	constructor(fields) {
		super();
		this.fields = fields;
	}
	get module() {
		return this.fields.module;
	}
	get arity() {
		return this.fields.arity;
	}
	[printed]() {
		const { module, index, oldUniq } = this.fields;
		return `#Fun<${quoteAtom(module.name)}.${index}.${String(oldUniq)}>`;
	}
};
var MARK_KEY = atom("__js__");
var MARK_VALUE = atom("tsunagi");
var STRUCT_FIELD = atom("__struct__");
var TYPE_FIELD = atom("__type__");
var BYTES_FIELD = atom("bytes");
var DATE_TIME = atom("Elixir.DateTime");
var ISO_CALENDAR = atom("Elixir.Calendar.ISO");
var MAP_SET = atom("Elixir.MapSet");
var URI = atom("Elixir.URI");
var RUNTIME_ERROR = atom("Elixir.RuntimeError");
var NAN = atom("nan");
var INFINITY = atom("infinity");
var NEGATIVE_INFINITY = atom("neg_infinity");
var DEFAULT_PORTS = new Map([
	["ftp:", 21],
	["http:", 80],
	["https:", 443],
	["ws:", 80],
	["wss:", 443]
]);
var VIEW_CLASSES = new Map([
	"DataView",
	"Int8Array",
	"Uint8ClampedArray",
	"Int16Array",
	"Uint16Array",
	"Int32Array",
	"Uint32Array",
	"BigInt64Array",
	"BigUint64Array",
	"Float16Array",
	"Float32Array",
	"Float64Array"
].map((name) => [name, Reflect.get(globalThis, name)]));
var Extension = class {
	constructor(target) {
		return target;
	}
};
var UnmarkedMaps = class UnmarkedMaps extends Extension {
	#isMember = true;
	static add(map) {
		new UnmarkedMaps(map);
	}
	static has(map) {
		return #isMember in map;
	}
};
function nonFiniteAtom(value) {
	if (Number.isNaN(value)) return NAN;
	return value > 0 ? INFINITY : NEGATIVE_INFINITY;
}
function nonFiniteNumber(term) {
	if (term === NAN) return NaN;
	if (term === INFINITY) return Number.POSITIVE_INFINITY;
	return term === NEGATIVE_INFINITY ? Number.NEGATIVE_INFINITY : void 0;
}
function beamTerm(value) {
	if (typeof value === "number") return Number.isFinite(value) ? value : nonFiniteAtom(value);
	if (typeof value !== "object" || value === null || Array.isArray(value) || isTermObject(value)) return value;
	return toStruct(value) ?? value;
}
function toStruct(value) {
	switch (value[Symbol.toStringTag]) {
		case void 0:
			if (Object.getPrototypeOf(value) === Object.prototype) return void 0;
			break;
		case "Map":
		case "Uint8Array": return;
		case "URL": return uriStruct(value);
	}
	if (node_util.types.isDate(value)) return dateStruct(value);
	if (node_util.types.isSet(value)) return setStruct(value);
	if (isError(value)) return errorStruct(value);
	if (node_util.types.isRegExp(value)) return {
		type: "RegExp",
		source: value.source,
		flags: value.flags
	};
	if (node_util.types.isArrayBuffer(value)) return {
		type: "ArrayBuffer",
		bytes: new Uint8Array(value)
	};
	if (!ArrayBuffer.isView(value)) return void 0;
	return {
		type: value[Symbol.toStringTag],
		bytes: new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
	};
}
function dateStruct(date) {
	if (Number.isNaN(date.getTime())) return { type: "Invalid Date" };
	return {
		__struct__: DATE_TIME,
		calendar: ISO_CALENDAR,
		year: date.getUTCFullYear(),
		month: date.getUTCMonth() + 1,
		day: date.getUTCDate(),
		hour: date.getUTCHours(),
		minute: date.getUTCMinutes(),
		second: date.getUTCSeconds(),
		microsecond: tuple(date.getUTCMilliseconds() * 1e3, 3),
		time_zone: "Etc/UTC",
		zone_abbr: "UTC",
		utc_offset: 0,
		std_offset: 0
	};
}
function objectStruct(object) {
	return {
		type: "Object",
		keys: Object.keys(object),
		values: Object.values(object)
	};
}
function setStruct(members) {
	const map = new Map();
	for (const member of members) map.set(member, []);
	return {
		__struct__: MAP_SET,
		map
	};
}
function errorStruct(error) {
	const { name, message, code, cause } = error;
	const errors = aggregatedErrors(error)?.map((it) => typeof it === "string" || typeof it === "number" || isError(it) ? it : void 0);
	return {
		__struct__: RUNTIME_ERROR,
		__exception__: true,
		message: typeof message === "string" ? message : "",
		...typeof name === "string" && name !== "Error" && { name },
		...(typeof code === "string" || typeof code === "number") && { code },
		...cause !== void 0 && { cause },
		...errors !== void 0 && { errors },
		...error instanceof DOMException && { class: "DOMException" }
	};
}
function isError(value) {
	return value instanceof Error || node_util.types.isNativeError(value);
}
function registeredStruct({ type, value }, original) {
	const { cause: _cause, errors: _errors, ...exception } = isError(original) ? errorStruct(original) : {};
	return {
		...exception,
		__type__: type,
		value
	};
}
function uriStruct({ href, protocol, hostname, port }) {
	const parts = /^([^:]+):(?:\/\/([^/?#]*))?([^?#]+)?(?:\?([^#]*))?(?:#(.*))?$/s.exec(href);
	if (parts === null) return void 0;
	const [, scheme, authority = null, path = null, query = null, fragment = null] = parts;
	return {
		__struct__: URI,
		scheme,
		authority,
		userinfo: authority?.includes("@") ? authority.slice(0, authority.lastIndexOf("@")) : null,
		host: authority === null ? null : hostname.replace(/^\[|\]$/g, ""),
		port: port === "" ? DEFAULT_PORTS.get(protocol) ?? null : Number(port),
		path,
		query,
		fragment
	};
}
function fromStruct(fields, charge) {
	switch (fields.__struct__) {
		case DATE_TIME: return toDate(fields);
		case MAP_SET:
			if (Array.isArray(fields.members)) return new Set(fields.members);
			return fields.map instanceof Map ? new Set(fields.map.keys()) : void 0;
		case URI: return toUrl(fields);
		case RUNTIME_ERROR: return toError(fields);
	}
	const type = text(fields.type);
	switch (type) {
		case void 0: return;
		case "Number": return nonFiniteNumber(fields.value);
		case "Invalid Date": return new Date(NaN);
		case "Object": return toObject$1(fields);
		case "RegExp": return toRegExp(fields, charge);
		default: return isBytes(fields.bytes) ? toView(type, fields.bytes) : void 0;
	}
}
function toObject$1({ keys, values }) {
	if (!Array.isArray(keys) || !Array.isArray(values) || keys.length !== values.length) return void 0;
	if (!keys.every((key) => typeof key === "string")) return void 0;
	return Object.fromEntries(keys.map((key, i) => [key, values[i]]));
}
function toDate(fields) {
	const { year, month, day, hour, minute, second, microsecond } = fields;
	const parts = [
		year,
		month,
		day,
		hour,
		minute,
		second,
		isTuple(microsecond) ? microsecond[0] : void 0
	];
	if (!parts.every(Number.isInteger) || fields.utc_offset !== 0 || fields.std_offset !== 0) return void 0;
	const [y, mo, d, h, mi, s, us] = parts;
	const date = new Date(0);
	date.setUTCFullYear(y, mo - 1, d);
	date.setUTCHours(h, mi, s, Math.floor(us / 1e3));
	return date.getUTCMonth() === mo - 1 && date.getUTCDate() === d && date.getUTCHours() === h && date.getUTCMinutes() === mi && date.getUTCSeconds() === s ? date : void 0;
}
function toUrl(fields) {
	const part = (prefix, field) => {
		const value = text(field);
		return value === void 0 ? "" : prefix + value;
	};
	const { scheme, authority, path, query, fragment } = fields;
	const href = `${part("", scheme)}:${part("//", authority)}${part("", path)}${part("?", query)}${part("#", fragment)}`;
	try {
		return new URL(href);
	} catch {
		return;
	}
}
function toError(fields) {
	const message = text(fields.message);
	if (message === void 0) return void 0;
	const { cause, errors } = fields;
	const name = text(fields.name);
	const className = errors === void 0 ? name : "AggregateError";
	const Class = text(fields.class) === "DOMException" ? DOMException : STANDARD_ERRORS.find((it) => it.name === className);
	const code = typeof fields.code === "number" ? fields.code : text(fields.code);
	return createError(Class ?? Error, {
		name,
		message,
		code,
		cause,
		errors
	});
}
var REGEXP_CHARACTER_PARTS = 10;
var UNICODE_PROPERTY_PARTS = 1e3;
var STRING_PROPERTY_PARTS = 1e5;
function regExpParts(source, flags) {
	const properties = source.match(/\\[pP]\{/g)?.length ?? 0;
	const propertyParts = flags.includes("v") ? STRING_PROPERTY_PARTS : UNICODE_PROPERTY_PARTS;
	return source.length * REGEXP_CHARACTER_PARTS + properties * propertyParts;
}
function toRegExp(fields, charge) {
	const source = text(fields.source);
	const flags = text(fields.flags);
	if (source === void 0 || flags === void 0) return void 0;
	charge(regExpParts(source, flags));
	try {
		return new RegExp(source, flags);
	} catch {
		return;
	}
}
function toView(type, bytes) {
	const buffer = (bytes.length === bytes.buffer.byteLength ? bytes : new Uint8Array(bytes)).buffer;
	if (type === "ArrayBuffer") return buffer;
	const View = VIEW_CLASSES.get(type);
	return View === void 0 || bytes.length % (View.BYTES_PER_ELEMENT ?? 1) !== 0 ? void 0 : new View(buffer);
}
function text(field) {
	if (typeof field === "string") return field;
	return isBytes(field) ? asBuffer(field).toString("utf8") : void 0;
}
// src/erlang/term/labeled-maps.ts
var ORIGIN = Symbol.for("tsunagi.elixir");
var LABEL_START = "__meta__	";
var DIGIT_NINE = 57;
var MAX_UNWATCHED_LABELS = 1e4;
var seenLabels = sharedAcrossCopies("labels.1", () => ({
	last: void 0,
	watcher: void 0,
	unwatched: new Map()
}));
function noteLabel(label) {
	const { last, watcher, unwatched } = seenLabels;
	if (label === last) return;
	seenLabels.last = label;
	if (watcher !== void 0) watcher(label);
	else if (unwatched.size < MAX_UNWATCHED_LABELS) unwatched.set(label.join("	"), label);
}
function labelOf(value) {
	return seenLabels.last === void 0 ? void 0 : value[ORIGIN]?.meta;
}
function carriedOutline(value) {
	return value[ORIGIN]?.outline;
}
var recentOrigins = new Map();
var MAX_RECENT_ORIGINS = 32;
var MAX_SHARED_OUTLINE_CHARACTERS = 2048;
function originFor(meta, outline) {
	if (outline !== void 0 && outline.length > MAX_SHARED_OUTLINE_CHARACTERS) return createOrigin(meta, outline);
	const recent = recentOrigins.get(outline);
	if (recent?.meta !== void 0 && isSameLabel(recent.meta, meta)) return recent;
	if (recentOrigins.size >= MAX_RECENT_ORIGINS) recentOrigins.clear();
	const origin = createOrigin(meta, outline);
	recentOrigins.set(outline, origin);
	return origin;
}
function createOrigin(meta, outline) {
	const origin = { meta: Object.freeze(meta) };
	Object.defineProperty(origin, "outline", { value: outline });
	Object.defineProperty(origin, Symbol.toStringTag, { value: "Origin" });
	return Object.freeze(origin);
}
function isSameLabel(a, b) {
	return a === b || a[0] === b[0] && a[1] === b[1] && a[2] === b[2] && a[3] === b[3];
}
function setLabel(value, meta, outline) {
	const labeled = value;
	labeled[ORIGIN] = originFor(meta, outline);
	return value;
}
function copyLabel(source, rebuilt) {
	const meta = labelOf(source);
	return meta === void 0 ? rebuilt : setLabel(rebuilt, meta, carriedOutline(source));
}
var lastWritten;
var lastRead;
function labelKey(meta) {
	if (lastWritten === void 0 || !isSameLabel(lastWritten.meta, meta)) lastWritten = {
		meta: [...meta],
		label: atom(LABEL_START + meta.join("	"))
	};
	return lastWritten.label;
}
function canPrependLabel(fields, label) {
	for (const key in fields) return key.charCodeAt(0) > DIGIT_NINE && !Object.hasOwn(fields, label.name);
	return true;
}
function parseLabel(label) {
	if (lastRead?.label === label) return lastRead.meta;
	if (!label.startsWith(LABEL_START)) return void 0;
	const meta = label.split("	").slice(1);
	if (meta.length !== 4) return void 0;
	lastRead = {
		meta,
		label
	};
	return meta;
}
function keyName(key) {
	return typeof key === "string" ? key : atomName(key) ?? "";
}
var origins = new WeakMap();
function noteField(key, value, outline) {
	if (typeof value === "object" && value !== null && outline && !isAtom(value)) origins.set(value, [outline, String(key)]);
}
function noteFields(record) {
	const outline = carriedOutline(record);
	if (outline !== void 0) for (const [key, value] of record instanceof Map ? record : Object.entries(record)) noteField(key, value, outline);
	return record;
}
function restoreLabel(map) {
	const label = (map instanceof Map ? [...map.keys()] : Object.keys(map)).find((key) => keyName(key).startsWith(LABEL_START));
	const meta = parseLabel(keyName(label));
	if (meta === void 0) return map;
	noteLabel(meta);
	const get = (key) => map instanceof Map ? map.get(key) : Reflect.get(map, key);
	const outline = text(get(label));
	const { [keyName(label)]: _outline, ...fields } = map;
	const record = map instanceof Map ? new Map([...map].filter(([key]) => key !== label)) : fields;
	if (UnmarkedMaps.has(map)) UnmarkedMaps.add(record);
	return noteFields(setLabel(record, meta, outline));
}
// src/erlang/term/utf8.ts
var MAX_SHORT_BYTES = 12;
var MAX_UNVALIDATED_BYTES = 256;
function readUtf8(bytes, start, end) {
	const length = end - start;
	const ascii = length <= MAX_SHORT_BYTES ? shortAscii(bytes, start, length) : void 0;
	if (ascii !== void 0) return ascii;
	const native = bytes;
	const text = length <= MAX_UNVALIDATED_BYTES ? native.utf8Slice(start, end) : void 0;
	if (text !== void 0 && !text.includes("�")) return text;
	return (0, node_buffer.isUtf8)(bytes.subarray(start, end)) ? text ?? native.utf8Slice(start, end) : void 0;
}
function writeUtf8(bytes, text, at) {
	return bytes.utf8Write(text, at, bytes.length - at);
}
var { fromCharCode } = String;
function shortAscii(bytes, at, length) {
	if (length === 0) return "";
	const a = bytes[at];
	if (a > 127) return void 0;
	if (length === 1) return fromCharCode(a);
	const b = bytes[at + 1];
	if (b > 127) return void 0;
	if (length === 2) return fromCharCode(a, b);
	const c = bytes[at + 2];
	if (c > 127) return void 0;
	if (length === 3) return fromCharCode(a, b, c);
	const d = bytes[at + 3];
	if (d > 127) return void 0;
	if (length === 4) return fromCharCode(a, b, c, d);
	const e = bytes[at + 4];
	if (e > 127) return void 0;
	if (length === 5) return fromCharCode(a, b, c, d, e);
	const f = bytes[at + 5];
	if (f > 127) return void 0;
	if (length === 6) return fromCharCode(a, b, c, d, e, f);
	const g = bytes[at + 6];
	if (g > 127) return void 0;
	if (length === 7) return fromCharCode(a, b, c, d, e, f, g);
	const h = bytes[at + 7];
	if (h > 127) return void 0;
	if (length === 8) return fromCharCode(a, b, c, d, e, f, g, h);
	const i = bytes[at + 8];
	if (i > 127) return void 0;
	if (length === 9) return fromCharCode(a, b, c, d, e, f, g, h, i);
	const j = bytes[at + 9];
	if (j > 127) return void 0;
	if (length === 10) return fromCharCode(a, b, c, d, e, f, g, h, i, j);
	const k = bytes[at + 10];
	if (k > 127) return void 0;
	if (length === 11) return fromCharCode(a, b, c, d, e, f, g, h, i, j, k);
	const l = bytes[at + 11];
	if (l > 127) return void 0;
	return fromCharCode(a, b, c, d, e, f, g, h, i, j, k, l);
}
// src/erlang/term/decoder.ts
var float = new DataView(new ArrayBuffer(8));
var LARGE_BINARY_BYTES = 4096;
var HEAP_BINARY_BYTES = 64;
var MAX_BIG_BYTES = 2 ** 27 - 1;
var PROTO_KEY = atom("__proto__");
var SET_MEMBERS_FIELD = atom("map");
var VALUE_FIELD = atom("value");
var Decoder = class {
	bytes = Buffer.alloc(0);
	position = 0;
	end = 0;
	refs;
	refCount = 0;
	zeroCopy = false;
	types;
	keepsUndefinedAtoms = false;
	#binaries = "auto";
	#maps = "auto";
	#exactFloats = false;
	#maxDepth;
	#maxCount;
	#count = 0;
	#view;
	#datePattern;
	#hasDatePattern = false;
	constructor(options = {}, limits = defaultLimits) {
		this.#maxDepth = limits.termDepth;
		this.#maxCount = limits.termCount;
		this.types = typesOf(options);
		this.configure(options);
	}
	configure(options) {
		this.#binaries = options.binaries ?? "auto";
		this.#maps = options.maps ?? "auto";
		this.#exactFloats = options.floats === "exact";
	}
	reset(bytes, start, end) {
		if (bytes !== this.bytes) this.#view = void 0;
		this.bytes = bytes;
		this.position = start;
		this.end = end;
		this.#count = 0;
	}
	get view() {
		this.#view ??= new DataView(this.bytes.buffer, this.bytes.byteOffset, this.bytes.length);
		return this.#view;
	}
	read() {
		this.#hasDatePattern = false;
		try {
			return this.#term(0);
		} catch (error) {
			if (!(error instanceof RangeError)) throw error;
			throw this.#exceeds("termDepth", "the term is too deeply nested or too large for this process");
		}
	}
	readListHead(position) {
		this.reset(this.bytes, position, this.end);
		return this.u8() === 108 && this.u32() >= 2 ? [this.read(), this.read()] : [];
	}
	fail(message) {
		return new DecodeError(message, this.position);
	}
	#exceeds(limit, message) {
		return new TermLimitError(message, this.position, limit);
	}
	#consume(count) {
		const { position } = this;
		if (count > this.end - position) throw this.fail("the input ends inside a term");
		this.position = position + count;
		return position;
	}
	skip(count) {
		this.#consume(count);
	}
	u8() {
		return this.bytes[this.#consume(1)];
	}
	u16() {
		const at = this.#consume(2);
		return this.bytes[at] << 8 | this.bytes[at + 1];
	}
	u32() {
		const at = this.#consume(4);
		const { bytes } = this;
		return (bytes[at] << 24 | bytes[at + 1] << 16 | bytes[at + 2] << 8 | bytes[at + 3]) >>> 0;
	}
	#term(depth) {
		const at = this.position;
		if (at >= this.end) throw this.fail("the input ends inside a term");
		this.position = at + 1;
		const kind = this.bytes[at];
		switch (kind) {
			case 97: return this.u8();
			case 98: return this.u32() | 0;
			case 82: return this.#cachedAtom().value;
			case 119:
			case 118:
			case 100:
			case 115: return this.#inlineAtom(kind).value;
			case 109: return this.#binary(this.u32());
			case 104: return this.#tuple(this.u8(), depth);
			case 116: return this.#map(this.u32(), depth);
			case 106: return [];
			case 108: return this.#list(this.u32(), depth);
			case 70: return this.#newFloat();
			case 107: return this.#byteList(this.u16());
			case 88: return new Pid(this.atom(), this.u32(), this.u32(), this.u32());
			case 90: return this.#reference(5);
			case 105: return this.#tuple(this.u32(), depth);
			case 110: return this.#big(this.u8());
			case 111: return this.#big(this.u32());
			case 77: return this.#bitBinary();
			case 113: return this.#export();
			case 112: return this.#fun(depth);
			case 89: return new Port(this.atom(), BigInt(this.u32()), this.u32());
			case 120: return new Port(this.atom(), BigInt(this.u32()) << 32n | BigInt(this.u32()), this.u32());
			case 67: return this.#record(depth);
			case 99: return this.#textFloat();
			case 103: return new Pid(this.atom(), this.u32(), this.u32(), this.u8() & 3);
			case 102: return new Port(this.atom(), BigInt(this.u32()), this.u8() & 3);
			case 101: return new Reference(this.atom(), [this.u32()], this.u8() & 3);
			case 114: return this.#reference(3);
			default:
				this.position = at;
				throw this.fail(`unknown tag ${kind}`);
		}
	}
	atom() {
		return this.#readAtom(this.u8());
	}
	#readAtom(kind) {
		return kind === 82 ? this.#cachedAtom() : this.#inlineAtom(kind);
	}
	#cachedAtom() {
		const index = this.u8();
		const found = index < this.refCount ? this.refs?.[index] : void 0;
		if (found === void 0) throw this.fail("the header has no atom for this reference");
		return found;
	}
	#optionalAtom() {
		const { bytes, position } = this;
		if (position + 2 > this.end) return void 0;
		const kind = bytes[position];
		const operand = bytes[position + 1];
		this.position = position + 2;
		if (kind === 82) return operand < this.refCount ? this.refs?.[operand] : void 0;
		this.position += operand;
		return kind === 119 && this.position <= this.end ? atomFromUtf8(bytes, position + 2, operand) : void 0;
	}
	#inlineAtom(kind) {
		switch (kind) {
			case 119: return this.#utf8Atom(this.u8());
			case 118: return this.#utf8Atom(this.u16());
			case 115: return this.#latin1Atom(this.u8());
			case 100: return this.#latin1Atom(this.u16());
			default:
				this.position--;
				throw this.fail(`expected an atom, found tag ${kind}`);
		}
	}
	#utf8Atom(length) {
		const found = atomFromUtf8(this.bytes, this.#consume(length), length);
		if (found === void 0) throw this.fail("an atom is not valid UTF-8, or too long");
		return found;
	}
	#latin1Atom(length) {
		const at = this.#consume(length);
		if (length > 255) throw this.fail("an atom has more than 255 characters");
		return atom(this.bytes.toString("latin1", at, at + length));
	}
	#checkCount(count, minBytesEach, depth) {
		if (count * minBytesEach > this.end - this.position) throw this.fail(`the input is too short for ${count} elements`);
		if (depth >= this.#maxDepth) throw this.#exceeds("termDepth", `the term nests deeper than ${this.#maxDepth} levels`);
		this.#countParts(count);
	}
	#countParts(count) {
		this.#count += count;
		if (this.#count > this.#maxCount) throw this.#exceeds("termCount", `the term has more than ${this.#maxCount} parts`);
	}
	#tuple(arity, depth) {
		this.#checkCount(arity, 1, depth);
		const result = new Tuple(arity);
		for (let i = 0; i < arity; i++) result[i] = this.#term(depth + 1);
		return result;
	}
	#list(length, depth) {
		if (length === 0) return this.#marked(depth);
		this.#checkCount(length, 1, depth);
		const list = [];
		for (let i = 0; i < length; i++) list.push(this.#term(depth + 1));
		if (this.bytes[this.position] === 106 && this.position < this.end) {
			this.position++;
			return list;
		}
		return this.#tail(list, depth);
	}
	#marked(depth) {
		const { bytes, position } = this;
		const hasSecondMark = bytes[position] === 108 && position + 5 < this.end && bytes.readUInt32BE(position + 1) === 0;
		if (hasSecondMark) this.position += 5;
		const kind = this.u8();
		if (kind === 116) {
			const pairs = this.u32();
			if (hasSecondMark && this.#maps === "object") return this.#map(pairs, depth);
			this.#checkCount(pairs, 2, depth);
			if (hasSecondMark && pairs > 1 && this.#skipKeyMark()) return this.#keyMarked(pairs, depth);
			if (hasSecondMark) return this.#fillMap(new Map(), pairs, depth);
			return this.#date(pairs, depth) ?? this.#struct(new Map(), pairs, depth);
		}
		if (hasSecondMark && kind === 108 && bytes[position + 10] === 116 && bytes.readUInt32BE(position + 6) === 0) {
			this.skip(5);
			const pairs = this.u32();
			const meta = pairs > 0 && this.#maps === "auto" ? this.#peekLabel() : void 0;
			if (meta !== void 0) return this.#labeledMap(meta, pairs, depth);
			const map = this.#map(pairs, depth);
			return isMapLike(map) ? restoreLabel(map) : map;
		}
		if (kind === 109 && this.#binaries !== "string") return this.#markedBinary(this.u32(), hasSecondMark);
		this.position--;
		if (isIntegerTag(kind)) return BigInt(this.#term(depth));
		if (!isAtomTag(kind)) return this.#tail([], depth);
		const found = this.atom();
		if (found.value === null) return void 0;
		if (hasSecondMark && found.value === void 0 && !this.keepsUndefinedAtoms) return void 0;
		return nonFiniteNumber(found) ?? found.value ?? found;
	}
	#markedBinary(length, isBuffer) {
		const at = this.#consume(length);
		return isBuffer && this.#binaries !== "bytes" ? this.#buffer(at, length) : this.#bytes(at, length);
	}
	#struct(fields, pairs, depth) {
		for (let i = 0; i < pairs; i++) {
			const key = this.#term(depth + 1);
			if (fields.has(key)) throw this.fail("a map has the same key twice");
			const type = i === pairs - 1 && (key === BYTES_FIELD || key === VALUE_FIELD) ? text(fields.get(TYPE_FIELD)) : void 0;
			if (type !== void 0) return this.#registered(type, key === BYTES_FIELD, depth + 1);
			fields.set(key, this.#structField(key, depth + 1));
		}
		const struct = {};
		for (const [key, value] of fields) {
			const name = atomName(key);
			if (name === void 0) return fields;
			setProperty(struct, name, value);
		}
		return fromStruct(struct, (parts) => this.#countParts(parts)) ?? (this.#maps === "map" ? fields : struct);
	}
	#registered(type, isInBinary, depth) {
		const end = isInBinary ? this.#enterBinary() : void 0;
		const binaries = this.#binaries;
		const maps = this.#maps;
		const exactFloats = this.#exactFloats;
		this.configure({});
		try {
			const encoded = this.#term(depth);
			if (end !== void 0 && this.position !== end) throw this.fail("a registered value does not match its size");
			return this.types === void 0 ? new OpaqueValue(type, encoded) : this.types.decode(type, encoded);
		} finally {
			this.#binaries = binaries;
			this.#maps = maps;
			this.#exactFloats = exactFloats;
		}
	}
	#enterBinary() {
		let kind = this.u8();
		while (kind === 108 && this.u32() === 0) kind = this.u8();
		if (kind !== 109 && kind !== 77) throw this.fail("a registered value has no bytes");
		const length = this.u32();
		if (kind === 77) this.skip(1);
		return this.position + length;
	}
	#structField(key, depth) {
		const kind = this.bytes[this.position];
		if (key === SET_MEMBERS_FIELD && kind === 116) {
			this.u8();
			const size = this.u32();
			this.#checkCount(size, 2, depth);
			const members = new Map();
			for (let i = 0; i < size; i++) members.set(this.#term(depth + 1), this.#term(depth + 1));
			return members;
		}
		if (key !== BYTES_FIELD) return this.#term(depth);
		const binaries = this.#binaries;
		this.#binaries = "bytes";
		try {
			return this.#term(depth);
		} finally {
			this.#binaries = binaries;
		}
	}
	#tail(list, depth) {
		for (;;) switch (this.u8()) {
			case 106: return list;
			case 108: {
				const more = this.u32();
				this.#checkCount(more, 1, depth);
				for (let i = 0; i < more; i++) list.push(this.#term(depth + 1));
				break;
			}
			case 107:
				for (const byte of this.#byteList(this.u16())) list.push(byte);
				return list;
			default: {
				this.position--;
				const tail = this.#term(depth + 1);
				return list.length === 0 ? tail : new ImproperList(list, tail);
			}
		}
	}
	#byteList(length) {
		const at = this.#consume(length);
		this.#countParts(length);
		const { bytes } = this;
		const list = [];
		for (let i = 0; i < length; i++) list.push(bytes[at + i]);
		return list;
	}
	#binary(length) {
		const at = this.#consume(length);
		if (this.#binaries !== "bytes") {
			const text = readUtf8(this.bytes, at, at + length);
			if (text !== void 0) return text;
			if (this.#binaries === "string") return this.bytes.toString("utf8", at, at + length);
		}
		return this.#bytes(at, length);
	}
	#bytes(at, length) {
		return this.#binaries === "buffer" ? this.#buffer(at, length) : this.#copy(at, length);
	}
	#buffer(at, length) {
		if (length > HEAP_BINARY_BYTES) return asBuffer(this.#copy(at, length));
		const copy = Buffer.alloc(length);
		for (let i = 0; i < length; i++) copy[i] = this.bytes[at + i];
		return copy;
	}
	#copy(at, length) {
		const { bytes } = this;
		if (this.zeroCopy && length * 2 > bytes.length) return new Uint8Array(bytes.buffer, bytes.byteOffset + at, length);
		const source = new Uint8Array(bytes.buffer, bytes.byteOffset + at, length);
		if (length < LARGE_BINARY_BYTES) return Uint8Array.prototype.slice.call(source);
		const copy = new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
		copy.set(source);
		return copy;
	}
	#bitBinary() {
		const length = this.u32();
		const bits = this.u8();
		const at = this.#consume(length);
		if (bits < 1 || bits > 8 || length === 0) throw this.fail("a bit string has no bits");
		if (bits < 8) return new Bitstring(this.#copy(at, length), bits);
		return this.#binaries === "string" ? this.bytes.toString("utf8", at, at + length) : this.#bytes(at, length);
	}
	#newFloat() {
		float.setUint32(0, this.u32());
		float.setUint32(4, this.u32());
		return this.#float(float.getFloat64(0));
	}
	#float(value) {
		if (!Number.isFinite(value)) throw this.fail("a float is not finite");
		return this.#exactFloats && Number.isInteger(value) ? new Float(value) : value;
	}
	#textFloat() {
		const at = this.#consume(31);
		const text = this.bytes.toString("latin1", at, at + 31).replace(/\0+$/, "");
		if (!/^\s*[-+]?\d+(\.\d*)?(e[-+]?\d+)?$/i.test(text)) throw this.fail("a float is not a number");
		return this.#float(Number(text));
	}
	#big(length) {
		const sign = this.u8();
		const at = this.#consume(length);
		if (sign > 1) throw this.fail("the sign of an integer is neither 0 nor 1");
		if (length <= 6) {
			let value = 0;
			for (let i = length - 1; i >= 0; i--) value = value * 256 + this.bytes[at + i];
			return sign === 1 && value !== 0 ? -value : value;
		}
		if (length > MAX_BIG_BYTES) throw this.fail(`an integer has ${length} bytes, more than JavaScript supports`);
		const magnitude = length === 8 ? this.view.getBigUint64(at, true) : readMagnitude(this.bytes.subarray(at, at + length));
		const value = sign === 1 ? -magnitude : magnitude;
		const small = Number(value);
		return Number.isSafeInteger(small) ? small : value;
	}
	#reference(maxWords) {
		const count = this.u16();
		if (count < 1 || count > maxWords) throw this.fail(`a reference has ${count} words`);
		const node = this.atom();
		const creation = maxWords === 5 ? this.u32() : this.u8() & 3;
		const words = [];
		for (let i = 0; i < count; i++) words.push(this.u32());
		return new Reference(node, words, creation);
	}
	#export() {
		const module = this.atom();
		const name = this.atom();
		if (this.u8() !== 97) throw this.fail("the arity of a function is not a small integer");
		return new ExternalFun(module, name, this.u8());
	}
	#fun(depth) {
		const start = this.position;
		const size = this.u32();
		const arity = this.u8();
		const uniq = this.#copy(this.#consume(16), 16);
		const index = this.u32();
		const count = this.u32();
		const module = this.atom();
		const binaries = this.#binaries;
		const maps = this.#maps;
		const exactFloats = this.#exactFloats;
		this.configure({
			binaries: "bytes",
			maps: "map",
			floats: "exact"
		});
		const oldIndex = this.#term(depth + 1);
		const oldUniq = this.#term(depth + 1);
		const pid = this.#term(depth + 1);
		if (!(pid instanceof Pid)) throw this.fail("a function has no pid of its creator");
		this.#checkCount(count, 1, depth);
		const free = [];
		for (let i = 0; i < count; i++) free.push(this.#term(depth + 1));
		this.#binaries = binaries;
		this.#maps = maps;
		this.#exactFloats = exactFloats;
		if (this.position - start > size && this.refs === void 0) throw this.fail("a function exceeds its stated size");
		return new Fun({
			arity,
			uniq,
			index,
			module,
			oldIndex,
			oldUniq,
			pid,
			free
		});
	}
	#record(depth) {
		const count = this.u32();
		const flags = this.u8();
		const module = this.atom();
		const name = this.atom();
		this.#checkCount(count, 2, depth);
		const names = [];
		for (let i = 0; i < count; i++) names.push(this.atom());
		const fields = new Map();
		for (const field of names) fields.set(field, this.#term(depth + 1));
		if (fields.size !== count) throw this.fail("a record has the same field twice");
		return new NativeRecord(module, name, fields, flags);
	}
	#map(pairs, depth) {
		this.#checkCount(pairs, 2, depth);
		if (this.#maps === "map") {
			if (pairs > 1 && this.#skipKeyMark()) return this.#keyMarked(pairs, depth);
			const map = this.#fillMap(new Map(), pairs, depth);
			UnmarkedMaps.add(map);
			return map;
		}
		const result = {};
		let seenKeys = 0;
		for (let i = 0; i < pairs; i++) {
			const kind = this.bytes[this.position];
			if (!isAtomTag(kind)) return this.#convertMap(this.#fillMap(toMap(result), pairs - i, depth));
			this.position++;
			const key = this.#readAtom(kind);
			const bit = 1 << key.id;
			if ((seenKeys & bit) !== 0 && Object.hasOwn(result, key.name)) throw this.fail(`a map has the key ${key.name} twice`);
			seenKeys |= bit;
			const value = this.#term(depth + 1);
			if (key === MARK_KEY && value === MARK_VALUE && i === 0) return this.#keyMarked(pairs, depth);
			if (key === PROTO_KEY) setProperty(result, key.name, value);
			else result[key.name] = value;
		}
		return result;
	}
	#convertMap(map) {
		const converted = this.#maps === "object" ? toObject(map) : map;
		if (converted !== void 0 || this.types !== void 0) return converted ?? map;
		throw this.fail("a map key is not an atom, string or number (maps: 'object')");
	}
	#peekLabel() {
		const { position } = this;
		const key = this.#optionalAtom();
		this.position = position;
		return key && parseLabel(key.name);
	}
	#labeledMap(meta, pairs, depth) {
		this.#checkCount(pairs, 2, depth);
		const label = this.atom();
		const outline = text(this.#term(depth + 1));
		const fields = {};
		let seenKeys = 0;
		while (--pairs > 0) {
			const kind = this.bytes[this.position];
			if (!isAtomTag(kind)) return restoreLabel(this.#fillMap(toMap({
				[label.name]: outline,
				...fields
			}), pairs, depth));
			this.position++;
			const key = this.#readAtom(kind);
			if (key === label || (seenKeys & 1 << key.id) !== 0 && Object.hasOwn(fields, key.name)) throw this.fail(`a map has the key ${key.name} twice`);
			seenKeys |= 1 << key.id;
			const value = this.#term(depth + 1);
			if (key === PROTO_KEY) setProperty(fields, key.name, value);
			else fields[key.name] = value;
			if (typeof value === "object") noteField(key.name, value, outline);
		}
		noteLabel(meta);
		return setLabel(fields, meta, outline);
	}
	#keyMarked(pairs, depth) {
		const type = pairs === 4 ? this.#registeredType() : void 0;
		if (type !== void 0) return this.#registered(type, true, depth + 1);
		return this.#date(pairs - 1, depth) ?? this.#struct(new Map([[MARK_KEY, MARK_VALUE]]), pairs - 1, depth);
	}
	#registeredType() {
		const { position } = this;
		const hasType = this.#optionalAtom() === STRUCT_FIELD && this.#optionalAtom() !== void 0 && this.#optionalAtom() === TYPE_FIELD && this.u8() === 109;
		const type = hasType ? text(this.#binary(this.u32())) : void 0;
		if (hasType && this.#optionalAtom() === BYTES_FIELD) return type;
		this.position = position;
	}
	#date(pairs, depth) {
		if (pairs !== 13 || depth + 1 >= this.#maxDepth || this.#count + 2 > this.#maxCount) return void 0;
		const date = INLINE_DATE.read(this) ?? this.#referencePattern()?.read(this);
		if (date !== void 0) this.#count += 2;
		return date;
	}
	#referencePattern() {
		const { refs, refCount } = this;
		if (refs === void 0) return void 0;
		this.#datePattern ??= new DatePattern();
		if (this.#hasDatePattern) return this.#datePattern;
		this.#hasDatePattern = true;
		return this.#datePattern.prepare((atom) => {
			const index = refs.indexOf(atom);
			return index < refCount ? index : -1;
		});
	}
	#skipKeyMark() {
		const { bytes, position } = this;
		const isMark = isAtomTag(bytes[position]) && this.atom() === MARK_KEY && isAtomTag(bytes[this.position]) && this.atom() === MARK_VALUE;
		if (!isMark) this.position = position;
		return isMark;
	}
	#fillMap(result, pairs, depth) {
		const exactFloats = this.#exactFloats;
		let seen;
		for (let i = 0; i < pairs; i++) {
			const from = this.position;
			this.#exactFloats = true;
			const key = this.#term(depth + 1);
			this.#exactFloats = exactFloats;
			if (typeof key === "object" && key !== null && !(key instanceof AtomClass)) {
				const encoded = this.bytes.toString("latin1", from, this.position);
				seen ??= new Set();
				if (seen.has(encoded)) throw this.fail("a map has the same key twice");
				seen.add(encoded);
			} else if (result.has(key) && (typeof key !== "string" || this.#binaries !== "string")) throw this.fail("a map has the same key twice");
			result.set(key, this.#term(depth + 1));
		}
		return result;
	}
};
function toMap(object) {
	return new Map(Object.entries(object).map(([name, value]) => [atom(name).value, value]));
}
function toObject(map) {
	const result = {};
	for (const [key, value] of map) {
		const name = key instanceof AtomClass ? key.name : key instanceof Float ? key.value : key === null ? "nil" : key;
		if (typeof name === "object") return void 0;
		setProperty(result, String(name), value);
	}
	return result;
}
function readMagnitude(littleEndian) {
	return BigInt(`0x${Buffer.from(littleEndian).reverse().toString("hex")}`);
}
function isAtomTag(kind) {
	return kind === 82 || kind === 119 || kind === 118 || kind === 100 || kind === 115;
}
function isIntegerTag(kind) {
	return kind === 97 || kind === 98 || kind === 110 || kind === 111;
}
function setProperty(result, name, value) {
	if (name !== "__proto__") result[name] = value;
	else Object.defineProperty(result, name, {
		value,
		writable: true,
		enumerable: true,
		configurable: true
	});
}
// src/erlang/term/shared-parts.ts
var MAX_UNSHARED_PARTS = 1e5;
var SharedParts = class {
	#parts = 0;
	#results;
	visit(part) {
		if (++this.#parts === MAX_UNSHARED_PARTS) this.#results = new Map();
		return typeof part === "object" ? this.#results?.get(part) : void 0;
	}
	converted(part, result) {
		if (this.#results !== void 0 && !part.toJSON?.length) this.#results.set(part, result);
		return result;
	}
};
// src/erlang/term/json-values.ts
function jsonTerm(value) {
	return convert(value, "", "", startPath(false));
}
function jsonTermWithCollections(value) {
	return convert(value, "", "", startPath(true));
}
function toOutgoingTerm(value, options) {
	return options.values === "json" ? jsonTerm(value) : value;
}
function startPath(keepsCollections) {
	return {
		value: {},
		step: "",
		parent: void 0,
		keepsCollections,
		shared: new SharedParts()
	};
}
function convert(given, key, step, parent) {
	const known = parent.shared.visit(given);
	if (known !== void 0) return known;
	const value = hasToJSON(given) && !isBytes(given) && !isTermObject(given) ? given.toJSON(key) : given;
	switch (typeof value) {
		case "number": return Number.isFinite(value) ? value + 0 : null;
		case "object": return value === null ? null : parent.shared.converted(given, convertObject(value, step, parent));
		case "function":
		case "symbol": return;
		default: return value;
	}
}
function convertObject(value, step, parent) {
	if (isBytes(value)) return value;
	if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
	if (node_util.types.isAnyArrayBuffer(value)) return new Uint8Array(value);
	if (node_util.types.isBoxedPrimitive(value)) return convert(value.valueOf(), "", step, parent);
	if (isTermObject(value) && !isTuple(value)) return value;
	const current = {
		value,
		step,
		parent,
		keepsCollections: parent.keepsCollections,
		shared: parent.shared
	};
	for (let node = parent; node !== void 0; node = node.parent) if (node.value === value) throw new EncodeError("an object that contains itself has no Erlang form", formatPath(current));
	if (isTuple(value)) return value.map((item, i) => convert(item, String(i), `[${i}]`, current));
	if (Array.isArray(value) || current.keepsCollections && node_util.types.isSet(value)) return Array.from(value, (item, i) => convert(item, String(i), `[${i}]`, current) ?? null);
	if ((current.keepsCollections || UnmarkedMaps.has(value)) && isMap(value)) return convertMap(value, current);
	const result = {};
	for (const key of Object.keys(value)) {
		const item = convert(value[key], key, `.${key}`, current);
		if (item !== void 0) setProperty(result, key, item);
	}
	return copyLabel(value, result);
}
function convertMap(map, current) {
	const result = new Map();
	if (UnmarkedMaps.has(map)) UnmarkedMaps.add(result);
	for (const [name, value] of map) {
		const key = convert(name, "", ".keys()", current) ?? null;
		const item = convert(value, "", typeof key === "string" ? `.${key}` : ".values()", current);
		if (result.has(key)) throw new EncodeError("two keys of a Map are equal once converted", formatPath(current));
		if (item !== void 0) result.set(key, item);
	}
	return result;
}
function hasToJSON(value) {
	return (typeof value === "object" && value !== null || typeof value === "function") && typeof value.toJSON === "function";
}
function formatPath(node) {
	return node.parent === void 0 ? node.step : formatPath(node.parent) + node.step;
}
function fromIncomingTerm(term, options) {
	if (options?.atoms !== "strings") return term;
	return replaceDeep(term, (part) => isAtom(part) ? part.name : part);
}
function replaceDeep(value, replace) {
	if (value === void 0) return replace(value);
	if (typeof value !== "object" || value === null) return value;
	if (Array.isArray(value)) {
		let result;
		for (let i = 0; i < value.length; i++) {
			const item = replaceDeep(value[i], replace);
			if (item !== value[i]) {
				result ??= value.slice();
				result[i] = item;
			}
		}
		return result ?? value;
	}
	if (isMap(value)) {
		const pairs = [...value];
		const result = replaceDeep(pairs, replace);
		if (result === pairs) return value;
		const map = new Map(result);
		if (UnmarkedMaps.has(value)) UnmarkedMaps.add(map);
		return map;
	}
	if (value instanceof Set) {
		const members = [...value];
		const result = replaceDeep(members, replace);
		return result === members ? value : new Set(result);
	}
	if (!isPlainObject(value)) return replace(value);
	let result;
	for (const key of Object.keys(value)) {
		const item = replaceDeep(value[key], replace);
		if (item !== value[key]) {
			result ??= { ...value };
			result[key] = item;
		}
	}
	return result ?? value;
}
// src/erlang/term/decode.ts
var KNOWN_OPTIONS$1 = [...TERM_OPTIONS, "limits"];
var KEEPS_UNDEFINED_ATOMS = Symbol("keeps undefined atoms");
var sharedDecoder = new Decoder();
var EMPTY_BUFFER = Buffer.alloc(0);
function decode(bytes, options = {}) {
	checkTermOptions(options, "", KNOWN_OPTIONS$1);
	const input = asBuffer(bytes);
	if (input[0] !== 131) throw new DecodeError(`expected the version byte 131, got ${input[0] ?? "nothing"}`, 0);
	let decoder = sharedDecoder;
	if (options.limits === void 0 && decoder.end === 0) decoder.configure(options);
	else decoder = new Decoder(options, resolveLimits(options.limits ?? {}, amount));
	if (input[1] === 80) {
		const inflated = inflate(input, options.limits?.inflatedBytes ?? defaultLimits.inflatedBytes);
		decoder.reset(inflated, 0, inflated.length);
	} else decoder.reset(input, 1, input.length);
	try {
		decoder.types = typesOf(options);
		decoder.keepsUndefinedAtoms = KEEPS_UNDEFINED_ATOMS in options;
		const term = decoder.read();
		if (decoder.position !== decoder.end) throw decoder.fail("bytes are left over after the term");
		return fromIncomingTerm(checkRestored(term), options);
	} finally {
		decoder.reset(EMPTY_BUFFER, 0, 0);
		decoder.types = void 0;
	}
}
function inflate(input, maxBytes) {
	if (input.length < 6) throw new DecodeError("the input ends inside a term", input.length);
	const size = input.readUInt32BE(2);
	if (size > maxBytes) throw new DecodeError(`the term would decompress to ${size} bytes; ${maxBytes} are allowed`, 2);
	const { inflateSync } = process.getBuiltinModule("node:zlib");
	let result;
	try {
		result = inflateSync(input.subarray(6), {
			maxOutputLength: Math.max(size, 1),
			info: true
		});
	} catch (error) {
		throw new DecodeError(`the compressed data cannot be decompressed: ${error.message}`, 6);
	}
	if (result.buffer.length !== size) throw new DecodeError("the compressed data does not match its declared size", 2);
	if (result.engine.bytesWritten !== input.length - 6) throw new DecodeError("bytes are left over after the term", 6);
	return result.buffer;
}
// src/base/detach-bytes.ts
function detachBytes(bytes) {
	if (bytes.buffer.byteLength <= 2 * bytes.length) return bytes;
	const copy = Buffer.allocUnsafeSlow(bytes.length);
	copy.set(bytes);
	return copy;
}
function rejectIterable(object) {
	if (Symbol.asyncIterator in object) throw new EncodeError("an async iterable object would lose its items");
	if (Symbol.iterator in object) throw new EncodeError("an iterable object would lose its items (convert it to an array)");
}
function rejectSubclassFields(value) {
	const prototype = Object.getPrototypeOf(value);
	if (prototype === Map.prototype || prototype === Set.prototype) return rejectNamedProperty(value);
	if (prototype === Buffer.prototype || prototype === null || isTermObject(value)) return;
	const name = prototype.constructor?.name;
	const builtIn = builtInName(value);
	if (builtIn === void 0 || name === builtIn || name === "Buffer" || !hasFields(value, builtIn)) return;
	throw new EncodeError(`a subclass of ${builtIn} (${name || "anonymous"}) would lose its fields (convert it to plain data, or register its class in \`types\`)`);
}
function rejectNamedProperty(collection) {
	for (const name in collection) {
		if (!Object.hasOwn(collection, name)) continue;
		throw new EncodeError(`a Map or a Set would lose its property ${JSON.stringify(name)} (call set() or add() instead)`);
	}
}
function builtInName(value) {
	if (Array.isArray(value)) return "Array";
	if (ArrayBuffer.isView(value)) return value[Symbol.toStringTag];
	if (value instanceof URL) return "URL";
	if (node_util.types.isMap(value)) return "Map";
	if (node_util.types.isSet(value)) return "Set";
	if (node_util.types.isDate(value)) return "Date";
	if (node_util.types.isRegExp(value)) return "RegExp";
	return node_util.types.isArrayBuffer(value) ? "ArrayBuffer" : void 0;
}
function hasFields(value, builtIn) {
	if (node_util.types.isTypedArray(value)) {
		const bare = Reflect.construct(Reflect.get(globalThis, builtIn), [
			value.buffer,
			value.byteOffset,
			value.length
		]);
		return !(0, node_util.isDeepStrictEqual)(value, Object.setPrototypeOf(bare, Object.getPrototypeOf(value)));
	}
	const last = Object.keys(value).at(-1);
	return last !== void 0 && !(Array.isArray(value) && /^\d+$/.test(last));
}
// src/base/maps.ts
function getOrAdd(map, key, make) {
	let value = map.get(key);
	if (value === void 0) {
		value = make();
		map.set(key, value);
	}
	return value;
}
function floatValue(value) {
	if (value instanceof Float) return value.value;
	if (typeof value !== "number") return void 0;
	return Number.isSafeInteger(value) && !Object.is(value, -0) ? void 0 : value;
}
function beamKey(term, maxDepth, convert) {
	return computeKey(term, {
		loose: true,
		maxDepth,
		convert
	});
}
function computeKey(value, rules) {
	const term = beamTerm(rules.convert(value));
	if (typeof term === "number" && floatValue(term) === void 0) return term;
	if (typeof term === "bigint") return Number.isSafeInteger(Number(term)) ? Number(term) : term;
	if (atomName(term) !== void 0) return isAtom(term) ? term.value : term;
	try {
		return keyText(term, 0, rules);
	} catch (error) {
		if (error instanceof RangeError) checkDepth(Number.POSITIVE_INFINITY);
		throw error;
	}
}
function checkDepth(depth) {
	if (depth <= defaultLimits.termDepth) return;
	throw new TsunagiError("ERR_LIMIT", `a term is nested deeper than ${defaultLimits.termDepth} levels, or contains itself`);
}
function keyText(value, depth, rules) {
	if (depth > rules.maxDepth) return "";
	checkDepth(depth);
	const term = beamTerm(rules.convert(value));
	const name = atomName(term);
	if (name !== void 0) return stringKey("a", name);
	const float = floatValue(term);
	if (float !== void 0) return `f${Object.is(float, -0) && !rules.loose ? "-0" : float};`;
	if (typeof term === "number" || typeof term === "bigint") return `i${term};`;
	if (typeof term === "string") return stringKey("s", term.toWellFormed());
	if (isBytes(term)) return bytesKey(term);
	if (term instanceof Tuple) return sequenceKey("t", term, depth, rules);
	if (Array.isArray(term)) return sequenceKey("l", term, depth, rules);
	if (term instanceof ImproperList) return sequenceKey("h", [...term.elements, term.tail], depth, rules);
	if (term instanceof Pid) return stringKey("p", term.key);
	if (term instanceof Port) return stringKey("o", term.key);
	if (term instanceof Reference) return stringKey("r", rules.loose ? trimTrailingZeros(term).key : term.key);
	if (term instanceof Bitstring) return stringKey(`x${term.bits}.`, latin1(term.bytes));
	if (term instanceof ExternalFun) return sequenceKey("e", [
		term.module,
		term.function,
		term.arity
	], depth, rules);
	if (term instanceof Fun) return sequenceKey("u", funParts(term), depth, rules);
	if (term instanceof NativeRecord) return sequenceKey("n", recordParts(term), depth, rules);
	const pairs = Array.from(entries(term), (pair) => sequenceKey("k", pair, depth, rules));
	return `m${pairs.length}:${pairs.sort().join("")}`;
}
function sequenceKey(kind, terms, depth, rules) {
	let result = `${kind}${terms.length}:`;
	for (const term of terms) result += keyText(term, depth + 1, rules);
	return result;
}
function trimTrailingZeros({ nodeAtom, words, creation }) {
	const last = words.findLastIndex((word) => word !== 0);
	return new Reference(nodeAtom, words.slice(0, Math.max(last, 0) + 1), creation);
}
function stringKey(kind, value) {
	return `${kind}${value.length}:${value}`;
}
function bytesKey(value) {
	return (0, node_buffer.isUtf8)(value) ? stringKey("s", asBuffer(value).toString("utf8")) : stringKey("b", latin1(value));
}
function latin1(value) {
	return asBuffer(value).toString("latin1");
}
function funParts({ fields }) {
	const { module, arity, index, uniq, oldIndex, oldUniq, free } = fields;
	return [
		module,
		arity,
		index,
		uniq,
		oldIndex,
		oldUniq,
		...free
	];
}
function recordParts({ module, name, flags, fields }) {
	return [
		module,
		name,
		flags,
		...fields.keys(),
		...fields.values()
	];
}
// src/erlang/term/map-keys.ts
var RECENT_KEYS = 1024;
var recentKeys = new Array(RECENT_KEYS).fill("");
var recentKeyAtoms = new Array(RECENT_KEYS).fill(atom(""));
function keyAtom(key, depth, index) {
	const slot = depth * 331 + index * 32 + key.length & RECENT_KEYS - 1;
	if (recentKeys[slot] !== key) {
		if (!fitsAtom(key)) throw new TsunagiError("ERR_ENCODE", `an object's key is an atom, which has at most 255 characters of well-formed Unicode. Use a Map for other keys`);
		recentKeyAtoms[slot] = atom(key);
		recentKeys[slot] = key;
	}
	return recentKeyAtoms[slot];
}
function mapKey(value, types, maxDepth = Number.POSITIVE_INFINITY, undefinedIsNil = false) {
	return beamKey(value, maxDepth, (part) => {
		if (part === void 0 && undefinedIsNil) return null;
		if (types?.isEmpty !== false || typeof part !== "object" || part === null) return part;
		if (Array.isArray(part) || isPlainObject(part)) return part;
		const encoded = part instanceof OpaqueValue ? part : types.encode(part);
		return encoded === void 0 ? part : {
			__type__: encoded.type,
			value: encoded.value
		};
	});
}
var COMPARED_DEPTHS = [
	4,
	16,
	64,
	256
];
function distinct(values, types, undefinedIsNil = false) {
	const all = [...values];
	const result = [];
	const split = (similar, round) => {
		if (similar.length === 1 || round > COMPARED_DEPTHS.length) return void result.push(similar.at(-1));
		const groups = new Map();
		for (const value of similar) getOrAdd(groups, mapKey(value, types, COMPARED_DEPTHS[round], undefinedIsNil), () => []).push(value);
		for (const group of groups.values()) split(group, round + 1);
	};
	try {
		split(all, 0);
	} catch (error) {
		throw hasCode(error, "ERR_LIMIT") ? tooDeep() : error;
	}
	return result;
}
function distinctSetStruct(set, types) {
	if (areSimpleKeys(set)) return setStruct(set);
	const members = distinct(set, types);
	return members.length === set.size ? setStruct(set) : {
		...setStruct(members),
		members: [...set]
	};
}
function areSimpleKeys(keys) {
	for (const key of keys) if (typeof key === "string" ? !key.isWellFormed() : !Number.isSafeInteger(key)) return false;
	return true;
}
function hasOnlyAtomKeys(map) {
	for (const key of map.keys()) if (atomName(key) === void 0) return false;
	return true;
}
function hasOtherEncoding(term) {
	if (typeof term === "number") return Object.is(term, -0);
	if (typeof term !== "object" || term === null || term instanceof AtomClass || term instanceof Pid) return false;
	return Array.isArray(term) ? term.some(hasOtherEncoding) : !(term instanceof Uint8Array);
}
function duplicateKey(forBeam) {
	return new EncodeError(`two keys of a Map are the same Erlang term${forBeam ? " (0.0 and -0.0 are the same key until OTP 26)" : ""}`);
}
// src/erlang/term/encoder.ts
var BEAM_LIMITS = {
	integerBytes: 524280,
	tupleElements: 2 ** 24 - 1,
	funFree: 255
};
var TRUE = atom("true");
var FALSE = atom("false");
var NIL_ATOM = atom("nil");
var UNDEFINED = atom("undefined");
var REGISTERED = atom("registered");
var ANY_KEYS_EXTRA_DEPTH = 6;
var EQUAL_MEMBERS_EXTRA_DEPTH = 300;
var MAX_LOOP_CHARACTERS = 16;
var hasOwn = Object.prototype.hasOwnProperty;
var scratch = new DataView(new ArrayBuffer(8));
var Encoder = class {
	out;
	refs;
	stringKeys = false;
	markBytes = false;
	marks = "all";
	forBeam = false;
	undefinedAtomMarks = 0;
	nativeRecords = false;
	anyKeys = false;
	types;
	sets;
	parts = 0;
	#isExact = false;
	#isInFun = false;
	#marksWritten = 0;
	#nilsWritten = 0;
	#datePattern;
	#hasDatePattern = false;
	constructor(out) {
		this.out = out;
	}
	write(value) {
		this.#hasDatePattern = false;
		this.parts = 0;
		this.#term(value, 0);
		this.#countParts(0);
	}
	#countParts(count) {
		this.parts += count;
		if (this.parts > this.out.limits.parts) throw tooManyParts(this.out.limits);
	}
	#term(value, depth) {
		if (typeof value === "string") return this.#string(value);
		if (typeof value === "number") return this.#number(value);
		if (typeof value !== "object" || value === null) return this.#otherPrimitive(value);
		switch (Object.getPrototypeOf(value)) {
			case Object.prototype: return this.#plain(value, depth);
			case AtomClass.prototype:
				if (value === UNDEFINED && this.undefinedAtomMarks > 0) this.#mark(this.undefinedAtomMarks);
				return this.atom(value);
			case Tuple.prototype: return this.#tuple(value, depth, true);
			case Array.prototype: return this.#list(value, depth);
			case Date.prototype: return this.#date(value, depth);
			case ExactValue.prototype: return this.#exact(value, depth);
			case Envelope.prototype: return this.#tuple(value, depth, false);
			default: return this.#object(value, depth);
		}
	}
	#otherPrimitive(value) {
		if (value === null) return this.atom(NIL_ATOM);
		if (value === void 0) return this.#undefined();
		if (typeof value === "boolean") return this.atom(value ? TRUE : FALSE);
		if (typeof value !== "bigint") throw new EncodeError(`a ${typeof value} has no Erlang form`);
		if (this.#isExact || this.marks === "all" && Number.isSafeInteger(Number(value))) this.#mark();
		this.#bigint(value);
	}
	#undefined() {
		if (!this.forBeam || this.#isInFun) return this.atom(UNDEFINED);
		this.#nilsWritten++;
		this.#mark();
		this.atom(NIL_ATOM);
	}
	#tuple(tuple, depth, isRecord) {
		const out = this.out;
		const { length } = tuple;
		if (length < 256) out.u16(26624 | length);
		else {
			if (this.forBeam && length > BEAM_LIMITS.tupleElements) throw tooLarge("a tuple", length, BEAM_LIMITS.tupleElements, "elements");
			out.tag32(105, length);
		}
		this.#elements(tuple, depth, isRecord);
	}
	#elements(elements, depth, isRecord = false) {
		if (depth >= 2e3) throw tooDeep();
		this.#countParts(elements.length);
		for (let i = 0; i < elements.length; i++) {
			const element = elements[i];
			if (element === void 0 && !(i in elements)) throw new EncodeError("an array with holes has no Erlang form");
			if (element === void 0 && isRecord) this.atom(UNDEFINED);
			else this.#term(element, depth + 1);
		}
	}
	#number(value) {
		const out = this.out;
		if ((value | 0) === value && (value !== 0 || 1 / value > 0)) {
			if (value >= 0 && value < 256) out.u16(24832 | value);
			else out.tag32(98, value);
		} else if (Number.isSafeInteger(value) && value !== 0) this.#safeInteger(value);
		else if (Number.isFinite(value)) this.#float(value);
		else if (this.markBytes) this.#struct({
			type: "Number",
			value: nonFiniteAtom(value)
		}, 0);
		else {
			this.#mark();
			this.atom(nonFiniteAtom(value));
		}
	}
	#safeInteger(value) {
		const out = this.out;
		out.ensure(10);
		const { bytes, position } = out;
		let end = position + 3;
		for (let rest = Math.abs(value); rest > 0; rest = Math.floor(rest / 256)) bytes[end++] = rest;
		bytes[position] = 110;
		bytes[position + 1] = end - position - 3;
		bytes[position + 2] = value < 0 ? 1 : 0;
		out.position = end;
	}
	#mark(count = 1) {
		if (this.marks === "none") return;
		for (let i = 0; i < count; i++) this.out.tag32(108, 0);
		this.#marksWritten++;
	}
	#float(value) {
		const out = this.out;
		out.ensure(9);
		out.view.setUint8(out.position, 70);
		out.view.setFloat64(out.position + 1, value);
		out.position += 9;
	}
	#bigint(value) {
		const out = this.out;
		if (value >= -2147483648n && value <= 2147483647n) return this.#number(Number(value));
		const magnitude = value < 0n ? -value : value;
		if (BigInt.asUintN(64, magnitude) === magnitude) return this.#uint64(magnitude, value < 0n);
		let hex = magnitude.toString(16);
		if (hex.length % 2 === 1) hex = `0${hex}`;
		const length = hex.length / 2;
		if (this.forBeam && length > BEAM_LIMITS.integerBytes) throw tooLarge("an integer", length, BEAM_LIMITS.integerBytes, "bytes");
		out.ensure(length + 6);
		if (length < 256) {
			out.bytes[out.position++] = 110;
			out.bytes[out.position++] = length;
		} else out.tag32(111, length);
		out.bytes[out.position++] = value < 0n ? 1 : 0;
		out.bytes.write(hex, out.position, "hex");
		out.bytes.subarray(out.position, out.position + length).reverse();
		out.position += length;
	}
	#uint64(magnitude, isNegative) {
		const out = this.out;
		scratch.setBigUint64(0, magnitude, true);
		let length = 8;
		while (scratch.getUint8(length - 1) === 0) length--;
		out.u16(28160 | length);
		out.u8(isNegative ? 1 : 0);
		for (let i = 0; i < length; i++) out.u8(scratch.getUint8(i));
	}
	#string(value) {
		const out = this.out;
		const { length } = value;
		out.ensureText(5, value);
		const { view, position } = out;
		let written = 0;
		if (length <= MAX_LOOP_CHARACTERS) for (; written < length; written++) {
			const code = value.charCodeAt(written);
			if (code > 127) break;
			view.setUint8(position + 5 + written, code);
		}
		if (written < length) written = writeUtf8(out.bytes, value, position + 5);
		view.setUint8(position, 109);
		view.setUint32(position + 1, written);
		out.position = position + 5 + written;
	}
	atom(value, isKey = false) {
		const index = this.refs === void 0 ? -1 : this.refs.index(value, isKey);
		if (index >= 0) this.out.u16(20992 | index);
		else this.#inlineAtom(value);
	}
	#inlineAtom({ utf8 }) {
		const out = this.out;
		if (utf8.length < 256) out.u16(30464 | utf8.length);
		else {
			out.u8(118);
			out.u16(utf8.length);
		}
		out.raw(utf8);
	}
	#list(list, depth) {
		const out = this.out;
		const { length } = list;
		if (length === 0) return out.u8(106);
		if (length <= 65535 && typeof list[0] !== "object" && isByteList(list, this.#isExact || this.marks === "all")) {
			this.#countParts(length);
			out.ensure(3 + length);
			out.u8(107);
			out.u16(length);
			for (let i = 0; i < length; i++) out.bytes[out.position++] = Number(list[i]);
			return;
		}
		out.tag32(108, length);
		this.#elements(list, depth);
		out.u8(106);
	}
	#object(value, depth) {
		const out = this.out;
		if (value instanceof ExactValue) return this.#exact(value, depth);
		if (isBytes(value)) {
			const subclass = this.types?.encode(value);
			if (subclass !== void 0) return this.#registered(subclass, value, depth);
			rejectSubclassFields(value);
			return this.#bytes(value);
		}
		if (value instanceof Pid) return this.pid(value);
		if (value instanceof EncodedTerm) return this.#encoded(value);
		if (value instanceof Reference) return this.reference(value);
		const registered = value instanceof OpaqueValue ? value : this.types?.encode(value);
		if (registered !== void 0) return this.#registered(registered, value, depth);
		if (value instanceof Tuple) return this.#tuple(value, depth, true);
		rejectSubclassFields(value);
		if (isMap(value)) return this.#map(value, depth);
		if (Array.isArray(value)) return this.#list(value, depth);
		if (isPlainObject(value)) return this.#plain(value, depth);
		if (value instanceof Float) return this.#float(value.value);
		if (value instanceof Bitstring) {
			out.tag32(77, value.bytes.length);
			out.u8(value.bits);
			return out.raw(value.bytes);
		}
		if (value instanceof ImproperList) {
			out.tag32(108, value.elements.length);
			this.#elements(value.elements, depth);
			return isBytes(value.tail) ? this.#bytes(value.tail, false) : this.#term(value.tail, depth + 1);
		}
		if (value instanceof ExternalFun) {
			const { arity } = value;
			if (!Number.isInteger(arity) || arity < 0 || arity > 255) throw new EncodeError(`a function cannot have the arity ${arity}`);
			out.u8(113);
			this.atom(value.module);
			this.atom(value.function);
			return this.#number(arity);
		}
		if (value instanceof Fun) return this.#fun(value, depth);
		if (value instanceof Port) return this.#port(value);
		if (value instanceof NativeRecord) {
			this.#recordHeader(value);
			return this.#elements(Array.from(value.fields.values()), depth, true);
		}
		if (isAtom(value)) return this.atom(atom(value.name));
		if (node_util.types.isRegExp(value)) this.#countParts(regExpParts(value.source, value.flags));
		const struct = node_util.types.isSet(value) ? distinctSetStruct(value, this.types) : toStruct(value);
		if (struct !== void 0) return this.#struct(struct, "members" in struct ? depth + EQUAL_MEMBERS_EXTRA_DEPTH : depth);
		throw unknownClass(value, this.types, this.#isExact);
	}
	#registered(registered, original, depth) {
		const value = new ExactValue(registered.value);
		if (!this.markBytes) return this.#struct({
			...registeredStruct(registered, original),
			value
		}, depth);
		const { out, refs } = this;
		if (depth >= 2e3) throw tooDeep();
		this.#structHeader(3);
		this.atom(STRUCT_FIELD, true);
		this.atom(REGISTERED);
		this.atom(TYPE_FIELD, true);
		this.#term(registered.type, depth + 1);
		this.atom(BYTES_FIELD, true);
		out.tag32(109, 0);
		const at = out.position - out.start;
		this.refs = void 0;
		try {
			this.#exact(value, depth + 1);
		} finally {
			this.refs = refs;
		}
		out.patch32(at - 4, out.position - out.start - at);
	}
	#labeledMap(value, depth) {
		const meta = this.markBytes ? labelOf(value) : void 0;
		if (meta === void 0) return false;
		const label = labelKey(meta);
		const outline = carriedOutline(value);
		this.#mark(3);
		if (isMap(value)) this.#pairs(new Map([
			[label, outline],
			...value,
			[label, outline]
		]), depth);
		else if (!this.anyKeys && !this.stringKeys && canPrependLabel(value, label)) this.#plain(value, depth, label);
		else this.#plain({
			[label.name]: outline,
			...value,
			[label.name]: outline,
			[ORIGIN]: void 0
		}, depth);
		return true;
	}
	#bytes(value, keepsBuffer = Buffer.isBuffer(value)) {
		const out = this.out;
		if (this.markBytes && keepsBuffer) {
			out.tag32(108, 0);
			out.tag32(108, 0);
			out.tag32(109, value.length);
		} else if (this.markBytes && value.length > 0) {
			out.tag32(77, value.length);
			out.u8(8);
		} else {
			if (this.#isExact || this.markBytes || this.forBeam) this.#mark(keepsBuffer ? 2 : 1);
			out.tag32(109, value.length);
		}
		out.raw(value);
	}
	#exact({ value, minDepth }, depth) {
		const { stringKeys } = this;
		const wasExact = this.#isExact;
		this.stringKeys = false;
		this.#isExact = true;
		try {
			this.#term(value, Math.max(depth, minDepth));
		} finally {
			this.stringKeys = stringKeys;
			this.#isExact = wasExact;
		}
	}
	#struct(struct, depth) {
		if (depth >= 2e3) throw tooDeep();
		const names = Object.keys(struct);
		this.#structHeader(names.length);
		if (this.forBeam && "map" in struct) this.#recordSet(0);
		for (let i = 0; i < names.length; i++) {
			const name = names[i];
			this.atom(keyAtom(name, depth, i), true);
			if (name === "map") this.#pairs(struct.map, depth + 1);
			else this.#term(struct[name], depth + 1);
		}
	}
	#structHeader(pairs) {
		this.parts += this.markBytes ? pairs + 1 : pairs;
		if (this.markBytes) {
			this.out.tag32(116, pairs + 1);
			this.atom(MARK_KEY, true);
			this.atom(MARK_VALUE);
		} else {
			this.#mark();
			this.out.tag32(116, pairs);
		}
	}
	#date(value, depth) {
		const timeMs = node_util.types.isDate(value) ? value.getTime() : NaN;
		if (!fitsDatePattern(timeMs) || depth + 1 >= 2e3) return this.#object(value, depth);
		const registered = this.types?.encode(value);
		if (registered !== void 0) return this.#registered(registered, value, depth);
		const { out, refs } = this;
		this.#structHeader(13);
		this.parts += 2;
		if (refs === void 0) return INLINE_DATE.write(out, timeMs);
		this.#datePattern ??= new DatePattern();
		if (!this.#hasDatePattern) this.#datePattern.prepare((atom, isKey) => refs.index(atom, isKey));
		this.#hasDatePattern = true;
		this.#datePattern.write(out, timeMs);
	}
	#recordSet(bytesAhead) {
		this.sets ??= [];
		this.sets.push(this.out.position - this.out.start + bytesAhead);
	}
	#encoded({ atoms, keys, bytes, sets, parts }) {
		this.#countParts(parts);
		if (sets !== void 0) for (const offset of sets) this.#recordSet(offset);
		const { refs } = this;
		if (refs !== void 0) {
			for (const atom of atoms) refs.admit(atom, false);
			for (const key of keys) refs.admit(key, true);
		}
		this.out.raw(bytes);
	}
	#plain(value, depth, label) {
		rejectIterable(value);
		if (seenLabels.last !== void 0 && label === void 0 && this.#labeledMap(value, depth)) return;
		if (this.anyKeys && !Object.keys(value).every(fitsAtom)) return this.#struct(objectStruct(value), depth + ANY_KEYS_EXTRA_DEPTH);
		if (depth >= 2e3) throw tooDeep();
		const out = this.out;
		const at = out.position - out.start;
		out.tag32(116, 0);
		const stringKeys = this.stringKeys && !isAtom(value.__struct__);
		let pairs = 0;
		if (label !== void 0) {
			pairs++;
			this.atom(label, true);
			this.#term(carriedOutline(value), depth + 1);
		}
		let keysWellFormed = true;
		for (const key in value) {
			if (!hasOwn.call(value, key)) continue;
			pairs++;
			if (stringKeys) {
				this.#string(key);
				keysWellFormed &&= key.isWellFormed();
			} else this.atom(keyAtom(key, depth, pairs), true);
			this.#term(value[key], depth + 1);
		}
		if (!keysWellFormed && new Set(Object.keys(value).map((key) => key.toWellFormed())).size < pairs) throw new EncodeError("two keys of an object are the same string once their lone surrogates are replaced");
		this.parts += pairs;
		out.patch32(at + 1, pairs);
	}
	#map(value, depth) {
		if (this.#labeledMap(value, depth)) return;
		if (hasOnlyAtomKeys(value) && (this.#isExact || this.marks === "all" && !UnmarkedMaps.has(value))) this.#mark(2);
		this.#pairs(value, depth);
	}
	#pairs(value, depth) {
		if (depth >= 2e3) throw tooDeep();
		const out = this.out;
		this.#countParts(value.size);
		out.tag32(116, value.size);
		const seen = value.size > 1 && !areSimpleKeys(value.keys()) ? new Set() : void 0;
		let needsComparison = false;
		let hasNilInKey = false;
		for (const [key, element] of value) {
			const from = out.position - out.start;
			const marksWritten = this.#marksWritten;
			const nilsWritten = this.#nilsWritten;
			if (key === void 0 || key === UNDEFINED) this.atom(UNDEFINED);
			else this.#term(key, depth + 1);
			hasNilInKey ||= this.#nilsWritten !== nilsWritten;
			needsComparison ||= this.#marksWritten !== marksWritten;
			if (this.forBeam && typeof key === "object" && hasOtherEncoding(key)) needsComparison = true;
			else if (seen !== void 0) {
				const same = !this.forBeam || Array.isArray(key) ? out.bytes.toString("latin1", out.start + from, out.position) : mapKey(key, this.types);
				if (seen.has(same)) throw duplicateKey(this.forBeam);
				seen.add(same);
			}
			this.#term(element, depth + 1);
		}
		if ((needsComparison || hasNilInKey) && distinct(value.keys(), this.types, hasNilInKey).length < value.size) throw duplicateKey(this.forBeam);
	}
	pid(value) {
		const out = this.out;
		out.u8(88);
		this.atom(value.nodeAtom);
		out.ensure(12);
		out.u32(value.id);
		out.u32(value.serial);
		out.u32(value.creation);
	}
	#port(value) {
		const out = this.out;
		const wide = value.id >= 1n << 28n;
		out.u8(wide ? 120 : 89);
		this.atom(value.nodeAtom);
		if (wide) out.u32(Number(value.id >> 32n));
		out.u32(Number(value.id & 4294967295n));
		out.u32(value.creation);
	}
	reference(value) {
		const out = this.out;
		out.u8(90);
		out.u16(value.words.length);
		this.atom(value.nodeAtom);
		out.u32(value.creation);
		for (const word of value.words) out.u32(word);
	}
	#fun(value, depth) {
		const out = this.out;
		const { arity, uniq, index, module, oldIndex, oldUniq, pid, free } = value.fields;
		if (this.forBeam && free.length > BEAM_LIMITS.funFree) throw tooLarge("a function", free.length, BEAM_LIMITS.funFree, "values");
		out.u8(112);
		const at = out.position - out.start;
		out.u32(0);
		out.u8(arity);
		out.raw(uniq);
		out.u32(index);
		out.u32(free.length);
		this.atom(module);
		this.#term(oldIndex, depth + 1);
		this.#term(oldUniq, depth + 1);
		this.pid(pid);
		const { markBytes, marks } = this;
		const wasInFun = this.#isInFun;
		this.#isInFun = true;
		this.markBytes = false;
		this.marks = "none";
		try {
			this.#elements(free, depth);
		} finally {
			this.markBytes = markBytes;
			this.marks = marks;
			this.#isInFun = wasInFun;
		}
		out.patch32(at, out.position - out.start - at);
	}
	#recordHeader(value) {
		if (this.forBeam && !this.nativeRecords) throw new EncodeError("native records need OTP 29 or later");
		const out = this.out;
		out.tag32(67, value.fields.size);
		out.u8(value.flags);
		this.atom(value.module);
		this.atom(value.name);
		for (const name of value.fields.keys()) this.atom(name);
	}
};
function isByteList(list, marksBigints) {
	for (const item of list) if (typeof item === "bigint" ? marksBigints || item < 0n || item > 255n : !isByte(item)) return false;
	return true;
}
function isByte(item) {
	return typeof item === "number" && (item & 255) === item && (item !== 0 || 1 / item > 0);
}
function unknownClass(value, registry, isExact) {
	const problem = `an instance of ${value.constructor?.name || "an unknown class"} has no Erlang form`;
	const advice = registry?.adviceOnCopies(value) ?? (isExact ? void 0 : adviceOnInstance(value));
	return new EncodeError(advice === void 0 ? problem : `${problem} (${advice})`);
}
function adviceOnInstance(value) {
	if (node_util.types.isPromise(value)) return "is an `await` missing?";
	return "convert it to plain data, register its class in `types` with { is, encode, decode }, or set `values: 'json'`";
}
function tooLarge(what, size, limit, unit) {
	return new EncodeError(`${what} of ${size} ${unit} is too large for Erlang nodes: the limit is ${limit}`);
}
var ExactValue = class ExactValue {
	static {
		brandClass(ExactValue, "ExactValue");
	}
	value;
	minDepth;
	isTentative;
	constructor(value, minDepth = 0, isTentative = false) {
		this.value = value;
		this.minDepth = minDepth;
		this.isTentative = isTentative;
	}
};
var EncodedTerm = class {
	bytes;
	atoms;
	keys;
	sets;
	parts;
	constructor(bytes, atoms, keys, parts = 0, sets) {
		this.parts = parts;
		this.bytes = bytes;
		this.atoms = atoms;
		this.keys = keys;
		this.sets = sets;
	}
	detach() {
		this.bytes = detachBytes(this.bytes);
	}
};
var systemClock = {
	now: monotonicNow,
	after(ms, callback, options) {
		return new SystemTimer(Math.min(ms, 2147483647), callback, options?.keepAlive === true);
	}
};
var SystemTimer = class SystemTimer {
	#callback;
	#timeout;
	constructor(ms, callback, keepAlive) {
		this.#callback = callback;
		this.#timeout = timeouts.start(ms, keepAlive, SystemTimer.#expire, this);
	}
	cancel() {
		this.#callback = void 0;
		timeouts.cancel(this.#timeout);
	}
	static #expire(timer) {
		setImmediate$1(SystemTimer.#fire, timer);
	}
	static #fire(timer) {
		const callback = timer.#callback;
		callback?.();
	}
};
// src/erlang/term/writer.ts
var MAX_IDLE_BYTES = 65536;
var IDLE_BYTES = 4096;
var LIMIT_MARGIN_BYTES = 4096;
var Writer = class {
	position = 0;
	start = 0;
	limits = BUFFER_LIMITS;
	#bytes;
	#view;
	#capacity = 0;
	onSeal;
	constructor(size) {
		this.bytes = Buffer.allocUnsafeSlow(size);
	}
	get bytes() {
		return this.#bytes;
	}
	set bytes(bytes) {
		this.#bytes = bytes;
		this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
		this.#capacity = bytes.length;
	}
	get view() {
		return this.#view;
	}
	ensure(count) {
		if (this.position + count > this.#capacity) this.#grow(count);
	}
	ensureText(count, text) {
		if (this.position + count + text.length * 3 > this.#capacity) this.#growForText(count, text);
	}
	#growForText(count, text) {
		const room = this.limits.bytes - (this.position - this.start) - count;
		const { length } = text;
		if (length * 3 <= room) return this.#grow(count + length * 3);
		this.ensure(count + (length > room + LIMIT_MARGIN_BYTES ? length * 3 : Buffer.byteLength(text)));
	}
	#grow(count) {
		const old = this.bytes;
		const unfinished = this.position - this.start;
		const needed = unfinished + count;
		const maxBytes = this.limits.bytes + LIMIT_MARGIN_BYTES;
		if (needed > maxBytes) throw tooManyBytes(this.limits);
		const size = Math.max(Math.min(old.length * 2, Math.max(old.length, POOLED_BUFFER_BYTES)), Math.floor(needed * 1.5));
		const fresh = bufferPool.acquire(Math.min(size, Math.max(maxBytes, POOLED_BUFFER_BYTES)));
		old.copy(fresh, 0, this.start, this.position);
		if (this.onSeal === void 0) bufferPool.release(old);
		else this.onSeal(old, this.start);
		this.bytes = fresh;
		this.start = 0;
		this.position = unfinished;
	}
	reset() {
		if (this.bytes.length > MAX_IDLE_BYTES) {
			bufferPool.release(this.bytes);
			this.bytes = Buffer.allocUnsafeSlow(IDLE_BYTES);
		}
		this.start = 0;
		this.position = 0;
	}
	detach(size) {
		const frame = this.bytes.subarray(this.start, this.position);
		this.onSeal?.(this.bytes, this.start);
		this.bytes = Buffer.allocUnsafeSlow(size);
		this.start = 0;
		this.position = 0;
		return frame;
	}
	u8(value) {
		if (this.position + 1 > this.#capacity) this.#grow(1);
		this.bytes[this.position++] = value;
	}
	u16(value) {
		if (this.position + 2 > this.#capacity) this.#grow(2);
		this.#view.setUint16(this.position, value);
		this.position += 2;
	}
	u32(value) {
		if (this.position + 4 > this.#capacity) this.#grow(4);
		this.#view.setUint32(this.position, value);
		this.position += 4;
	}
	tag32(tag, value) {
		if (this.position + 5 > this.#capacity) this.#grow(5);
		const { view, position } = this;
		view.setUint8(position, tag);
		view.setUint32(position + 1, value);
		this.position = position + 5;
	}
	patch32(offset, value) {
		this.#view.setUint32(this.start + offset, value);
	}
	raw(source) {
		const { length } = source;
		if (this.position + length > this.#capacity) this.#grow(length);
		const { bytes, position } = this;
		if (length < 16) for (let i = 0; i < length; i++) bytes[position + i] = source[i];
		else bytes.set(source, position);
		this.position = position + length;
	}
};
var POOLED_BUFFER_BYTES = 147456;
var MAX_POOLED_BUFFERS = 16;
var MAX_LARGE_BYTES = 33554432;
var IDLE_TIMEOUT_MS = 5e3;
var BufferPool = class {
	#standard = [];
	#large = [];
	#largeBytes = 0;
	#recentlyUsed = false;
	#timer;
	acquire(size) {
		if (size * 2 <= 147456) return Buffer.allocUnsafeSlow(size);
		this.#recentlyUsed = true;
		if (size > 147456) return this.#takeLarge(size) ?? Buffer.allocUnsafeSlow(size);
		return this.#standard.pop() ?? Buffer.allocUnsafeSlow(147456);
	}
	release(buffer) {
		const { length } = buffer;
		if (length === 147456 && this.#standard.length < MAX_POOLED_BUFFERS) this.#standard.push(buffer);
		else if (length > 147456 && this.#largeBytes + length <= MAX_LARGE_BYTES) {
			this.#large.push(buffer);
			this.#largeBytes += length;
		} else return;
		this.#timer ??= systemClock.after(IDLE_TIMEOUT_MS, this.#tick);
	}
	get bytes() {
		return this.#standard.length * POOLED_BUFFER_BYTES + this.#largeBytes;
	}
	#takeLarge(size) {
		let best = -1;
		let least = size * 4;
		for (let i = 0; i < this.#large.length; i++) {
			const { length } = this.#large[i];
			if (length < size || length > least) continue;
			best = i;
			least = length;
		}
		if (best < 0) return void 0;
		this.#largeBytes -= least;
		return this.#large.splice(best, 1)[0];
	}
	#tick = () => {
		this.#timer = void 0;
		if (!this.#recentlyUsed) {
			this.#standard.length = 0;
			this.#large.length = 0;
			this.#largeBytes = 0;
		}
		this.#recentlyUsed = false;
		if (this.bytes > 0) this.#timer = systemClock.after(IDLE_TIMEOUT_MS, this.#tick);
	};
};
var bufferPool = new BufferPool();
// src/erlang/term/encode.ts
var KNOWN_OPTIONS = [...TERM_OPTIONS, "compressed"];
var INITIAL_BYTES = 4096;
var MAX_LOOP_BYTES = 64;
var cachedEncoder;
function acquireEncoder() {
	const encoder = cachedEncoder ?? new Encoder(new Writer(INITIAL_BYTES));
	cachedEncoder = void 0;
	return encoder;
}
function writeTerm(term, encoder) {
	try {
		encoder.write(term);
	} catch (error) {
		throw withErrorPath(term, error, encoder);
	}
	const { bytes: source, position } = encoder.out;
	const bytes = node_buffer.Buffer.allocUnsafe(position);
	if (position > MAX_LOOP_BYTES) source.copy(bytes, 0, 0, position);
	else for (let i = 0; i < position; i++) bytes[i] = source[i];
	encoder.out.reset();
	encoder.refs = void 0;
	encoder.types = void 0;
	encoder.marks = "all";
	encoder.markBytes = false;
	encoder.forBeam = false;
	encoder.anyKeys = false;
	encoder.undefinedAtomMarks = 0;
	cachedEncoder = encoder;
	return bytes;
}
function encode(value, options) {
	checkTermOptions(options, "", KNOWN_OPTIONS);
	const term = options === void 0 ? value : toOutgoingTerm(value, options);
	const compressed = options?.compressed ?? false;
	if (typeof compressed !== "boolean") integer(0, 9, "true, false or a level")(compressed, "compressed");
	const encoder = acquireEncoder();
	encoder.stringKeys = options?.keys === "strings";
	encoder.marks = "non-terms";
	encoder.out.limits = BUFFER_LIMITS;
	encoder.out.u8(131);
	const bytes = writeTerm(term, encoder);
	return compressed === false ? bytes : compress(bytes, compressed === true ? 6 : compressed);
}
function compress(bytes, level) {
	const { deflateSync } = process.getBuiltinModule("node:zlib");
	const packed = deflateSync(bytes.subarray(1), { level });
	if (packed.length + 5 >= bytes.length) return bytes;
	const head = Buffer.from([
		131,
		80,
		0,
		0,
		0,
		0
	]);
	head.writeUInt32BE(bytes.length - 1, 2);
	return Buffer.concat([head, packed]);
}
function withErrorPath(term, error, by) {
	if (error instanceof RangeError) return new EncodeError("a value is nested too deeply for the stack, or contains itself");
	if (!(error instanceof TsunagiError) || error.code !== "ERR_ENCODE") return error;
	if (error instanceof EncodeError && (error.path !== "" || error.message === "a value and its envelope are nested deeper than 2000 levels, or the value contains itself")) return error;
	const probe = new Encoder(new Writer(INITIAL_BYTES));
	probe.stringKeys = by.stringKeys;
	probe.types = by.types;
	probe.anyKeys = by.anyKeys;
	probe.forBeam = by.forBeam;
	probe.nativeRecords = by.nativeRecords;
	return new EncodeError(error.message, locate(term, "", 0, probe));
}
function locate(value, path, depth, probe) {
	if (depth > 100) return void 0;
	if (value instanceof ExactValue && value.isTentative) return path;
	probe.out.position = 0;
	try {
		probe.write(value);
		return;
	} catch {
		if (typeof value !== "object" || value === null) return path;
		if (probe.out.position === 0 && !(value instanceof ExactValue)) return path;
	}
	for (const [step, child] of children(probe.types?.encode(value) ?? value)) {
		const found = locate(child, path + step, depth + 1, probe);
		if (found !== void 0) return found;
	}
	return path;
}
function* children(value) {
	if (Array.isArray(value)) for (let i = 0; i < value.length && i in value; i++) yield [`[${i}]`, value[i]];
	else if (value instanceof ImproperList) {
		for (let i = 0; i < value.elements.length; i++) yield [`[${i}]`, value.elements[i]];
		yield [".tail", value.tail];
	} else if (value instanceof Map) {
		let i = 0;
		for (const [key, element] of value) {
			yield [` (key ${i})`, key];
			yield [typeof key === "string" ? `.get(${JSON.stringify(key)})` : ` (value ${i})`, element];
			i++;
		}
	} else if (value instanceof ExactValue || value instanceof OpaqueValue) yield ["", value.value];
	else if (node_util.types.isSet(value)) {
		let i = 0;
		for (const member of value) yield [` (member ${i++})`, member];
	} else if (value instanceof Error) yield [".cause", value.cause];
	else for (const [key, element] of Object.entries(value)) yield [/^[\w$]+$/.test(key) ? `.${key}` : `[${JSON.stringify(key)}]`, element];
}
// src/elixir/serve/handlers.ts
var Handlers = class {
	#send;
	#replies = new Map();
	#call;
	#next = 1;
	constructor(send) {
		this.#send = send;
	}
	define(names) {
		if (names.length === 0) return;
		this.#call = new node_async_hooks.AsyncLocalStorage();
		const functions = names.map((name) => [name, (...args) => this.#start(name, args)]);
		const value = Object.freeze(Object.fromEntries(functions));
		Object.defineProperty(globalThis, "elixir", {
			value,
			configurable: true,
			writable: true
		});
	}
	run(call, run) {
		return this.#call === void 0 ? run() : this.#call.run(call, run);
	}
	receive(number, reply) {
		this.#replies.get(number)?.(reply);
		this.#replies.delete(number);
	}
	#start(name, args) {
		const ignore = () => result.catch(() => {});
		const result = this.#ask(name, args, ignore);
		return result;
	}
	async #ask(name, args, beforeError) {
		const number = this.#next;
		this.#next = number % 4294967295 + 1;
		const head = Buffer.alloc(5, 1);
		head.writeUInt32BE(number, 1);
		const term = encode(tuple(name, jsonTermWithCollections(args)), { keys: "strings" });
		const reply = await new Promise((resolve) => {
			this.#replies.set(number, resolve);
			this.#send(this.#call?.getStore() ?? 0, Buffer.concat([head, term]));
		});
		if (reply[0]) return reply[1];
		const [, kind, message, stack] = reply;
		const error = new Error(message);
		error.name = kind;
		const callers = error.stack?.split("\n").slice(message.split("\n").length) ?? [];
		error.stack = [
			`${kind}: ${message}`,
			stack.trimEnd(),
			...callers
		].filter((it) => it !== "").join("\n");
		beforeError();
		throw error;
	}
};
// src/elixir/serve/input.ts
var PREFETCH_COUNT = 32;
var StreamArgument = class {
	#ask;
	#items = [];
	#asked = 0;
	#isDone = false;
	#error;
	#wake = () => {};
	constructor(ask) {
		this.#ask = ask;
	}
	async *[Symbol.asyncIterator]() {
		try {
			for (;;) {
				const ahead = this.#asked + this.#items.length;
				if (!this.#isDone && ahead <= PREFETCH_COUNT / 2) {
					this.#asked += PREFETCH_COUNT - ahead;
					this.#ask(PREFETCH_COUNT - ahead);
				}
				if (this.#items.length > 0) yield this.#items.shift();
				else if (this.#error !== void 0) throw this.#error;
				else if (this.#isDone) return;
				else await new Promise((resolve) => this.#wake = resolve);
			}
		} finally {
			if (!this.#isDone) this.#ask(0);
			this.#isDone = true;
		}
	}
	push(item) {
		this.#asked--;
		this.#items.push(item);
		this.#wake();
	}
	end(error) {
		this.#isDone = true;
		this.#error = error;
		this.#wake();
	}
};
// src/elixir/serve/pipes.ts
var INPUT_FD = 3;
var OUTPUT_FD = 4;
function readFrames(onFrame) {
	if (!isPipe(INPUT_FD) || !isPipe(OUTPUT_FD)) throw new TsunagiError("ERR_NO_PIPE", "there are no pipes to serve: this process must be started from the BEAM");
	const input = new node_net.Socket({
		fd: INPUT_FD,
		writable: false
	});
	let chunks = [];
	let size = 0;
	let needed = 4;
	input.on("error", () => input.destroy());
	input.on("data", (chunk) => {
		chunks.push(chunk);
		size += chunk.length;
		if (size < needed) return;
		let bytes = chunks.length === 1 ? chunk : Buffer.concat(chunks);
		while (bytes.length >= 4) {
			needed = 4 + bytes.readUInt32BE();
			if (bytes.length < needed) break;
			onFrame(bytes.subarray(4, needed));
			bytes = bytes.subarray(needed);
		}
		if (bytes.length < 4) needed = 4;
		chunks = [bytes];
		size = bytes.length;
	});
	return input;
}
function isPipe(fd) {
	try {
		const stat = (0, node_fs.fstatSync)(fd);
		return stat.isFIFO() || stat.isSocket();
	} catch {
		return false;
	}
}
function writeFrame(id, body) {
	const frame = Buffer.allocUnsafe(8 + body.length);
	frame.writeUInt32BE(4 + body.length);
	frame.writeUInt32BE(id, 4);
	frame.set(body, 8);
	for (let written = 0; written < frame.length;) try {
		written += (0, node_fs.writeSync)(OUTPUT_FD, frame, written);
	} catch (error) {
		const { code } = error;
		if (code === "EPIPE") return;
		if (code !== "EAGAIN") throw error;
		Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
	}
}
function releaseTerminal() {
	process.stdout, process.stderr;
	for (const fd of [
		0,
		1,
		2
	]) if ((0, node_tty.isatty)(fd)) (0, node_fs.closeSync)(fd);
}
// src/elixir/serve/stream.ts
var MAX_UNACKED_PARTS = 2;
var PART_BYTES = 65536;
var TIME_SLICE_MS = 5;
function isStream(value) {
	if (typeof value !== "object" || value === null) return false;
	return Symbol.asyncIterator in value || "getReader" in value || isPipeable(value) || node_util.types.isGeneratorObject(value);
}
function isPipeable(value) {
	const { pipe, abort } = value;
	return typeof pipe === "function" && typeof abort === "function";
}
function openSource(value) {
	if (isStream(value)) {
		if ("getReader" in value) {
			const reader = value.getReader();
			return {
				next: () => reader.read(),
				close: () => reader.cancel()
			};
		}
		if (Symbol.asyncIterator in value) return openIterator(value);
		if (isPipeable(value)) {
			const stream = new node_stream.PassThrough();
			value.pipe(stream);
			return openIterator(stream);
		}
	}
	if (typeof value !== "object" || value === null || !(Symbol.iterator in value) || ArrayBuffer.isView(value)) throw new TypeError("The function returned no stream: call it with Tsunagi.JS.call");
	return openIterator((async function* () {
		yield* value;
	})());
}
function openIterator(items) {
	if (typeof items.destroy === "function") items.on?.("error", () => {});
	const iterator = items[Symbol.asyncIterator]();
	return {
		next: () => iterator.next(),
		close: () => typeof items.destroy === "function" ? items.destroy() : iterator.return?.()
	};
}
var ServedStream = class {
	#source;
	#send;
	#items = [];
	#size = 0;
	#unacked = 0;
	#isClosed = false;
	#proceed = () => {};
	constructor(value, send) {
		this.#source = openSource(value);
		this.#send = send;
	}
	async run() {
		try {
			let sliceStart = performance.now();
			while (!this.#isClosed) {
				const { done, value } = await this.#source.next();
				if (this.#isClosed) return;
				if (done === true) break;
				this.#add(encode(jsonTermWithCollections(value) ?? null, { keys: "strings" }));
				while (this.#size >= PART_BYTES && !this.#isClosed) await new Promise((done) => this.#proceed = done);
				if (performance.now() - sliceStart < TIME_SLICE_MS) continue;
				await (0, node_timers_promises.setImmediate)();
				sliceStart = performance.now();
			}
			this.#sendPart();
		} catch (error) {
			if (this.#isClosed) return;
			this.#sendPart();
			this.close();
			throw error;
		}
	}
	taken() {
		this.#unacked--;
		this.#sendPart();
	}
	close() {
		if (this.#isClosed) return;
		this.#isClosed = true;
		this.#proceed();
		(async () => this.#source.close())().catch(() => {});
	}
	#add(item) {
		const length = Buffer.allocUnsafe(4);
		length.writeUInt32BE(item.length);
		this.#items.push(length, item);
		this.#size += 4 + item.length;
		if (this.#unacked < MAX_UNACKED_PARTS) this.#sendPart();
	}
	#sendPart() {
		if (this.#size === 0 || this.#isClosed) return;
		const part = Buffer.concat([Buffer.of(0), ...this.#items]);
		this.#items = [];
		this.#size = 0;
		this.#unacked++;
		this.#proceed();
		this.#send(part);
	}
};
// src/elixir/serve/source-maps.ts
var files = new Map();
function mapStackFrame(frame) {
	const [, before = "", file = "", line, column, after = ""] = /^(.*?)((?:file:\/\/)?\/[^()]*):(\d+):(\d+)(\)?)$/.exec(frame) ?? [];
	if (file === "") return frame;
	if (!files.has(file)) files.set(file, open(file));
	const source = files.get(file);
	const entry = source?.map.findEntry(Number(line) - 1, Number(column) - 1);
	if (source === void 0 || entry === void 0 || !("originalSource" in entry)) return frame;
	return `${before}${resolveSourcePath(entry.originalSource, source.url)}:${entry.originalLine + 1}:${entry.originalColumn + 1}${after}`;
}
function resolveSourcePath(name, from) {
	const url = URL.canParse(name, from) ? new URL(name, from) : void 0;
	return url?.protocol === "file:" ? (0, node_url.fileURLToPath)(url) : name;
}
function open(file) {
	try {
		const url = file.startsWith("file:") ? file : (0, node_url.pathToFileURL)(file).href;
		const found = Array.from((0, node_fs.readFileSync)(new URL(url), "utf8").matchAll(/^\/\/[#@] sourceMappingURL=(\S+)/gm)).at(-1);
		if (found === void 0) return void 0;
		const map = new URL(found[1], url);
		const text = map.protocol === "data:" ? readData(map.pathname) : (0, node_fs.readFileSync)(map, "utf8");
		return {
			map: new node_module.SourceMap(JSON.parse(text)),
			url: map.protocol === "data:" ? url : map.href
		};
	} catch {
		return;
	}
}
function readData(path) {
	const [type = "", data = ""] = path.split(/,(.*)/s);
	return type.endsWith(";base64") ? Buffer.from(data, "base64").toString() : decodeURIComponent(data);
}
// src/elixir/serve/thrown-error.ts
var ERROR = atom("error");
var VALUE = atom("value");
var MAX_CAUSE_DEPTH = 5;
var FRAME = /^\s+at /;
var CALL = /^\s+at callFunction\b/;
function errorTerm(error, isOurs, depth = 0) {
	const { name, message, code, cause } = error ?? {};
	const fields = [
		typeof name === "string" ? name : "Error",
		typeof message === "string" && message || errorMessage(error),
		formatStack(error, isOurs)
	].map((it) => it.toWellFormed());
	const hasCode = typeof code === "string" || typeof code === "number";
	const causeTerm = cause == null || depth === MAX_CAUSE_DEPTH ? null : encodeCause(cause, isOurs, depth + 1);
	return tuple(ERROR, ...fields, tuple(hasCode ? code : null, causeTerm));
}
function encodeCause(cause, isOurs, depth) {
	if (cause instanceof Error) return errorTerm(cause, isOurs, depth);
	try {
		const value = jsonTermWithCollections(cause) ?? null;
		encode(value);
		return tuple(VALUE, value);
	} catch {
		return tuple(VALUE, errorMessage(cause));
	}
}
function formatStack(error, isOurs, depth = 0) {
	const { stack, cause } = error ?? {};
	if (typeof stack !== "string") return depth === 0 ? "" : (0, node_util.inspect)(error, { breakLength: Number.POSITIVE_INFINITY });
	const lines = stack.split("\n");
	const end = lines.findIndex((line) => CALL.test(line) && isOurs(line));
	const own = lines.slice(0, end === -1 ? void 0 : end).filter((line) => !FRAME.test(line) || !(/\bnode:/.test(line) || isOurs(line))).map((line) => FRAME.test(line) ? mapStackFrame(line) : line);
	if (cause !== void 0 && depth < MAX_CAUSE_DEPTH) own.push(`[cause]: ${formatStack(cause, isOurs, depth + 1)}`);
	return own.join("\n");
}
// src/elixir/serve/serve-modules.ts
var OK = atom("ok");
var JSON_VIEW = atom("json");
var STREAM_VIEW = atom("stream");
var RESTART = encode(atom("restart"));
var DONE = encode(atom("done"));
var EMPTY = Buffer.alloc(0);
async function serve(modules) {
	const folder = modules instanceof ModuleFolder ? modules : void 0;
	const calls = new Calls((name) => {
		if (folder !== void 0) return folder.load(name);
		if (!Object.hasOwn(modules, name)) throw new Error(`Cannot find module '${name}'`);
		return modules[name];
	}, folder === void 0 ? isOursInBundle : isOurs);
	const waiting = [];
	let isOutdated = false;
	const next = () => {
		const frame = waiting.shift();
		if (waiting.length > 0) setImmediate(next);
		if (frame === void 0) return;
		isOutdated ||= folder?.isOutdated === true;
		if (isOutdated) writeFrame(frame.readUInt32BE(), RESTART);
		else calls.run(frame);
	};
	const input = readFrames((frame) => {
		const id = frame.readUInt32BE();
		if (frame.length > 4) {
			if (id === 0) calls.handleControl(decode(frame.subarray(4), {
				maps: "object",
				atoms: "strings"
			}));
			else if (waiting.push(frame) === 1) setImmediate(next);
			return;
		}
		if (id !== 0) {
			const index = waiting.findIndex((call) => call.readUInt32BE() === id);
			if (index === -1) return calls.cancel(id);
			waiting.splice(index, 1);
		}
		writeFrame(id, EMPTY);
	});
	process.on("uncaughtExceptionMonitor", (error) => {
		if (error instanceof InputCanceledError) process.once("uncaughtException", () => {});
	});
	process.once("exit", releaseTerminal);
	await new Promise((resolve) => input.once("close", resolve));
}
var InputCanceledError = class extends Error {};
var ownFile;
function nameOfThisFile() {
	return /([^ (]+):\d+:\d+\)?$/m.exec(new Error("here").stack ?? "")?.[1] ?? "unknown";
}
var isOurs = (frame) => {
	ownFile ??= nameOfThisFile();
	return frame.includes(ownFile);
};
var isOursInBundle = (frame) => isOurs(frame) && /\b(?:callFunction|Calls|Handlers|ServedStream)\b/.test(frame);
var Calls = class {
	#awaited = new Set();
	#load;
	#streams = new Map();
	#handlers = new Handlers(writeFrame);
	#inputs = new Map();
	#isOurs;
	constructor(load, isOurs) {
		this.#load = load;
		this.#isOurs = isOurs;
	}
	run(frame) {
		const id = frame.readUInt32BE();
		this.#awaited.add(id);
		const fail = (error) => this.#answer(id, encode(errorTerm(error, this.#isOurs), { keys: "strings" }));
		try {
			const [path, values, view] = decode(frame.subarray(4), { maps: "object" });
			const args = values.some(isTuple) ? values.map((it) => isTuple(it) ? this.#input(id, it[1]) : it) : values;
			const answer = (result) => {
				if (view === STREAM_VIEW) return this.#stream(id, result, fail);
				if (isStream(result)) throw rejectStream(result, path);
				const term = view === JSON_VIEW ? JSON.parse(JSON.stringify(result) ?? "null") : jsonTermWithCollections(result) ?? null;
				this.#answer(id, encode(tuple(OK, term), { keys: "strings" }));
			};
			const apply = (module) => this.#handlers.run(id, () => callFunction(module, path, args));
			const module = this.#load(path[0]);
			const result = isPromiseLike(module) ? module.then(apply) : apply(module);
			if (isPromiseLike(result)) Promise.resolve(result).then(answer).catch(fail);
			else answer(result);
		} catch (error) {
			fail(error);
		}
	}
	cancel(id) {
		this.#streams.get(id)?.close();
		this.#forget(id);
	}
	handleControl(message) {
		switch (message[0]) {
			case "handlers": return this.#handlers.define(message[1]);
			case "memory": return writeFrame(0, memory());
			case "reply": return this.#handlers.receive(message[1], message[2]);
			case "item": return this.#inputs.get(message[1])?.get(message[2])?.push(message[3]);
			case "last": return this.#inputs.get(message[1])?.get(message[2])?.end();
			case "taken": this.#streams.get(message[1])?.taken();
		}
	}
	#input(id, index) {
		const input = new StreamArgument((count) => {
			if (this.#inputs.get(id)?.get(index) !== input) return;
			const body = Buffer.alloc(9, 3);
			body.writeUInt32BE(index, 1);
			body.writeUInt32BE(count, 5);
			writeFrame(id, body);
		});
		const inputs = this.#inputs.get(id) ?? new Map();
		this.#inputs.set(id, inputs.set(index, input));
		return input;
	}
	#forget(id) {
		this.#awaited.delete(id);
		this.#streams.delete(id);
		const inputs = this.#inputs.get(id);
		if (inputs === void 0) return;
		this.#inputs.delete(id);
		for (const input of inputs.values()) input.end(new InputCanceledError("The caller is no longer waiting for the result"));
	}
	#answer(id, answer) {
		this.#forget(id);
		writeFrame(id, answer);
	}
	#stream(id, result, fail) {
		const stream = new ServedStream(result, (part) => writeFrame(id, part));
		if (this.#awaited.has(id)) this.#streams.set(id, stream);
		else stream.close();
		this.#handlers.run(id, () => stream.run()).then(() => this.#answer(id, DONE), fail);
	}
};
function memory() {
	let bytes;
	try {
		bytes = process.memoryUsage.rss();
	} catch {
		bytes = process.resourceUsage().maxRSS * 1024;
	}
	const body = Buffer.alloc(9, 2);
	body.writeBigUInt64BE(BigInt(bytes), 1);
	return body;
}
function rejectStream(result, path) {
	new ServedStream(result, () => {}).close();
	return new TypeError(`${path.slice(1).join(".") || path[0]} returned a stream: call it with Tsunagi.JS.stream!`);
}
function callFunction(module, [name, ...names], args) {
	const [first] = names;
	let value = first !== void 0 && first in module ? module : module.default ?? module;
	let owner;
	for (const key of names) {
		owner = value;
		value = owner[key];
		if (key in Function.prototype && !Object.hasOwn(owner, key)) value = void 0;
	}
	if (typeof value === "function") return value.apply(owner, args);
	const what = first === void 0 ? "a default function" : `function '${names.join(".")}'`;
	throw new Error(`Could not find ${what} in module '${name}'`);
}
// src/elixir/serve/worker.ts
var [, , folder = "."] = process.argv;
serve(new ModuleFolder(folder, process.env.TSUNAGI_RESOLVE === "nodejs" ? "nodejs" : "folder")).then(() => process.exit());
