defmodule Tsunagi.JS do
  @moduledoc """
  Calls JavaScript functions and npm packages in a pool of Node.js processes.

  Add a pool to your supervision tree, with the directory that holds your modules:

      children = [
        {Tsunagi.JS, path: Application.app_dir(:my_app, "priv/js")}
      ]

  With `export const add = (a, b) => a + b` in `priv/js/math.js`, this returns `{:ok, 3}`:

      Tsunagi.JS.call({"math", :add}, [1, 2])

  ## Functions

  A function is identified by a tuple of its module, its export name and any nested property names. The module is a path
  relative to the `:path` directory, or a package in that directory's `node_modules`. `"math"` or `{"math"}` refers to
  the default export. Functions can be `async`, and each Node.js process runs many calls concurrently.

  ## Values

  Arguments and results are converted much as they would be in JSON, so map keys become strings. Large integers and
  binary data, which JSON would not preserve, are also supported:

  | Elixir | JavaScript |
  | --- | --- |
  | integer of any size | `number`, or `bigint` if a `number` would lose precision |
  | non-UTF-8 binary (as an argument) | `Uint8Array` |
  | binary (as a result) | `Buffer`, or any typed array |
  | map, list (as a result) | `Map`, `Set` |

  Dates and times become ISO 8601 strings. Other structs are encoded with `Jason` or Elixir's `JSON`, so `@derive` can
  hide fields. To choose the library, set `config :tsunagi, json_library: JSON`. If neither library is available, every
  field is sent.

  A binary that happens to be valid UTF-8 arrives as a string. `Buffer.from(argument)` gives the original bytes either
  way, so use it for data such as the result of `Nx.to_binary/1`. A struct that is backed by a NIF, such as an Explorer
  data frame, holds only a reference to native memory, so export its data first.

  ## Calling Elixir from JavaScript

  With `handlers: %{"price" => &Shop.price/1}`, JavaScript code in the pool can call `await elixir.price("tea")`. It
  cannot call any other function in your application.

  ## Streams

  `stream!/3` streams the items that a function yields. An Elixir stream passed as a top-level argument becomes an async
  iterable in JavaScript, and is enumerated in the calling process.

  ## Telemetry

  If the `:telemetry` application is running, each call emits `[:tsunagi, :js, :call, :start]` and
  `[:tsunagi, :js, :call, :stop]`, with `pool` and `function` metadata. The stop event has a `duration` measurement in
  native time units, and adds `result` to the metadata: either `:ok` or the error's `reason`. It is `:exited` if the caller
  exits because the pool is down, and `:raised` if a stream argument raises.
  """

  alias Tsunagi.JS.{Error, Guard, Handlers, Inputs, Pool, Reader, Telemetry}

  # `mix.exs` uses this setting to decide whether to compile `NodeJS`. Reading it here tells Mix that changing it
  # requires recompilation.
  _ = Application.compile_env(:tsunagi, :nodejs)

  @typedoc "A module, or a tuple of a module, an export name and any nested property names."
  @type function_path :: String.t() | tuple

  @typedoc "An option of `start_link/1`."
  @type option ::
          {:path, Path.t()}
          | {:name, atom}
          | {:pool_size, pos_integer}
          | {:concurrency, pos_integer}
          | {:max_waiting, non_neg_integer}
          | {:hang_timeout, pos_integer}
          | {:max_calls, pos_integer | :infinity}
          | {:max_memory, pos_integer | :infinity}
          | {:handlers, %{optional(atom | String.t()) => function} | keyword(function)}
          | {:env, Enumerable.t()}
          | {:node, Path.t()}
          | {:worker, Path.t()}

  @typedoc "An option of `call/3` and `stream!/3`."
  @type call_option :: {:name, GenServer.server()} | {:timeout, timeout}

  @defaults [
    path: nil,
    name: __MODULE__,
    pool_size: 4,
    concurrency: 100,
    max_waiting: 10_000,
    hang_timeout: 5_000,
    max_calls: :infinity,
    max_memory: :infinity,
    handlers: %{},
    env: [],
    node: nil,
    worker: nil
  ]

  @least_memory 64_000_000

  @doc false
  def child_spec(options) do
    %{id: Keyword.get(options, :name, __MODULE__), start: {__MODULE__, :start_link, [options]}}
  end

  @doc """
  Starts a pool of Node.js processes. Raises if Node.js or `/bin/sh` is missing.

  ## Options

    * `:path` - the directory that holds your modules. Required, unless you pass a `:worker` that does not need it.
    * `:name` - the name of the pool. Default `Tsunagi.JS`.
    * `:pool_size` - the number of Node.js processes. Default 4.
    * `:concurrency` - the maximum number of in-flight calls per process. Additional calls are queued. A call that
      times out frees its slot, even if its function is still running. With 1, it keeps the slot until the
      function ends, or until its process is replaced after `:hang_timeout`. Default 100.
    * `:max_waiting` - the maximum number of queued calls. Additional calls fail with reason `:overloaded`. Default
      10,000. At most `pool_size * concurrency + max_waiting` handlers run concurrently.
    * `:hang_timeout` - kills a process once its event loop has been blocked for this many milliseconds and no caller is
      waiting for a function that it has started. Default 5,000.
    * `:max_calls` - replaces a process after at most this many calls, without failing any. Default `:infinity`.
    * `:max_memory` - replaces a process when its memory usage exceeds this many bytes, without failing calls. Must be
      at least 64,000,000. Default `:infinity`.
    * `:handlers` - the Elixir functions that JavaScript can call, keyed by their JavaScript names.
    * `:env` - environment variables for the Node.js processes. In a release or with `MIX_ENV=prod`, `NODE_ENV` defaults
      to `production`.
    * `:node` - the Node.js executable. Default `node`, looked up in `PATH`.
    * `:worker` - a custom JavaScript entry point that calls `serveModules`. Defaults to this package's worker.
  """
  @spec start_link([option]) :: GenServer.on_start()
  def start_link(options) do
    options = Keyword.validate!(options, @defaults)
    path = options[:path] && Path.expand(options[:path])
    path || options[:worker] || raise ArgumentError, "path: the folder of the modules is missing"
    path == nil || File.dir?(path) || raise ArgumentError, "path: there is no folder #{path}"
    node = System.find_executable(options[:node] || "node")
    node || raise ArgumentError, "node: #{options[:node] || "node"} is not installed, or not in PATH"
    Guard.ensure_shell!()
    worker = options[:worker] || Application.app_dir(:tsunagi, "priv/worker.cjs")
    env = Enum.into(options[:env], mode(), fn {name, value} -> {to_string(name), value} end)
    handlers = Handlers.new(options[:handlers])

    # Any number is less than a string, such as an environment variable that was not parsed.
    for {name, least} <- [pool_size: 1, concurrency: 1, max_waiting: 0, hang_timeout: 0, max_calls: 1, max_memory: 0] do
      value = options[name]

      (is_number(value) and value >= least) or (value in [:infinity, nil] and name != :pool_size) or
        raise ArgumentError, "#{name}: expected an integer of at least #{least}, got #{inspect(value)}"
    end

    options[:max_memory] >= @least_memory ||
      raise ArgumentError, "max_memory: Node.js needs more than #{options[:max_memory]} bytes"

    Pool.start_link(Keyword.merge(options, path: path, node: node, worker: worker, env: env, handlers: handlers))
  end

  # React and other libraries run in a slow development mode when `NODE_ENV` is unset.
  defp mode do
    if System.get_env("NODE_ENV") == nil and production?(), do: %{"NODE_ENV" => "production"}, else: %{}
  end

  # Mix is not available in a release, but the release's start script sets `RELEASE_NAME`.
  defp production? do
    System.get_env("RELEASE_NAME") != nil or
      (List.keymember?(Application.started_applications(), :mix, 0) and apply(Mix, :env, []) == :prod)
  end

  @doc """
  Calls a JavaScript function, and returns `{:ok, result}` or `{:error, error}`.

  ## Options

    * `:timeout` - the timeout in milliseconds, including time spent in the queue. Default 30,000.
    * `:name` - the pool. Default `Tsunagi.JS`.

  ## Examples

      Tsunagi.JS.call({"math", :add}, [1, 2])
      #=> {:ok, 3}

      Tsunagi.JS.call({"math", :divide}, [1, 0])
      #=> {:error, %Tsunagi.JS.Error{reason: :thrown, name: "RangeError", message: "division by zero", stack: "…"}}
  """
  @spec call(function_path, [term], [call_option]) :: {:ok, term} | {:error, Error.t()}
  def call(function, args \\ [], options \\ []), do: request(function, args, options, :terms)

  @doc "Calls a function, and returns its result or raises a `Tsunagi.JS.Error`."
  @spec call!(function_path, [term], [call_option]) :: term
  def call!(function, args \\ [], options \\ []) do
    case call(function, args, options) do
      {:ok, result} -> result
      {:error, error} -> raise error
    end
  end

  @doc """
  Calls a function in a `Task`. Awaiting the task returns the same result as `call/3`.

      pages = Enum.map(invoices, &Tsunagi.JS.async({"invoices", :render}, [&1]))
      Task.await_many(pages)
  """
  @spec async(function_path, [term], [call_option]) :: Task.t()
  def async(function, args \\ [], options \\ []) do
    # Raising in the task would kill the caller with an exit that it cannot rescue.
    call_options!(options)
    Task.async(fn -> call(function, args, options) end)
  end

  @doc """
  Streams the items from a function that returns an async generator, a `ReadableStream` or a Node.js stream.

      Tsunagi.JS.stream!({"chat.mjs", :answer}, [prompt])
      |> Enum.each(&IO.write/1)

  The stream is lazy and applies backpressure: the function is called when enumeration starts, and is paused when you
  fall behind. If you stop reading or your process exits, the call is canceled: a generator returns, and a JavaScript
  stream is destroyed. Failures raise a `Tsunagi.JS.Error` in the reading process.

  ## Options

    * `:timeout` - how long to wait for each item, including the first, in milliseconds. Default 30,000.
    * `:name` - the pool. Default `Tsunagi.JS`.
  """
  @spec stream!(function_path, [term], [call_option]) :: Enumerable.t()
  def stream!(function, args \\ [], options \\ []) when is_list(args) do
    {pool, timeout} = call_options!(options)
    {frame, inputs} = encode(function, args, :stream)
    Reader.stream(pool, function, frame, inputs, timeout)
  end

  # With `:json`, the result is converted exactly as in a JSON round trip.
  @doc false
  @spec request(function_path, [term], [call_option], :terms | :json) :: {:ok, term} | {:error, Error.t()}
  def request(function, args, options, view) when is_list(args) do
    {pool, timeout} = call_options!(options)

    case encode(function, args, view) do
      {frame, inputs} when inputs == %{} -> call_pool(pool, function, frame, timeout)
      {frame, inputs} -> Reader.call(pool, function, frame, inputs, timeout)
    end
  end

  defp call_options!(options) do
    options = Keyword.validate!(options, name: __MODULE__, timeout: 30_000)
    {options[:name], timeout!(options[:timeout])}
  end

  # The pool starts the timer, so an invalid value would crash it and fail every other call.
  defp timeout!(timeout) when timeout in 0..0xFFFF_FFFF, do: timeout
  defp timeout!(timeout) when timeout == :infinity or (is_integer(timeout) and timeout > 0), do: :infinity
  defp timeout!(other), do: raise(ArgumentError, "timeout: expected milliseconds or :infinity, got #{inspect(other)}")

  defp call_pool(pool, function, frame, timeout) do
    span = Telemetry.start(pool, function)

    result =
      case Telemetry.stop_on_exit(span, fn -> Pool.call(pool, frame, timeout) end) do
        {:ok, answer} -> Error.decode(answer)
        {:error, reason, message} -> {:error, %Error{reason: reason, message: message}}
      end

    Telemetry.stop(span, with({:error, error} <- result, do: error.reason, else: (_ -> :ok)))
    result
  end

  defp encode(function, args, view) do
    path = if is_tuple(function), do: Tuple.to_list(function), else: [function]
    {args, inputs} = Inputs.split(args)
    {:erlang.term_to_binary({Enum.map(path, &to_string/1), args, view}), inputs}
  end
end
