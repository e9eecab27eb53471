defmodule Tsunagi.Store do
  @moduledoc """
  Reads, writes and watches the key-value store of a Node.js node.

  Nothing needs to be started in Elixir. Once the node has called `node.store()`, pass its name:

      store = :"app@127.0.0.1"
      {:ok, _version} = Tsunagi.Store.put(store, "greeting", "hello", ttl: 60_000)
      {:ok, "hello"} = Tsunagi.Store.get(store, "greeting")

  For a store with its own name, such as `node.store({ name: 'sessions' })`, pass `{:sessions, node}`.

  Every node that has opened the store serves the same data. If node names change with each deploy, pick one that exposes
  a module: `Enum.random(Tsunagi.RPC.instances(:pricing))`.

  ## Errors

  A request that the store rejects returns `{:error, {code, message}}`, with a code such as `:ERR_VERSION`. As with
  `GenServer.call/3`, the caller exits if the node is unreachable, has no such store, or does not reply in time. A write
  may still have been applied if it timed out, or if the connection was lost.

  ## Timeouts

  Every request takes a `:timeout` option in milliseconds. The default of 15,000 leaves time for a failover. `put/4` and
  `increment/4` pass the option on to the store, whose own default is 10,000, and return `:ERR_TIMEOUT` when it expires.
  """

  @default_name :tsunagi_store
  @default_timeout_ms 15_000
  # The extra wait for a write that has its own timeout, so that the store's error arrives before the caller exits.
  @reply_margin_ms 1_000

  @typedoc "A node with the default store, a store's name and its node, or a namespace."
  @type store :: node | {atom, node} | namespace

  @typedoc "The result of `namespace/2`."
  @opaque namespace :: {:namespace, {atom, node}, [String.t()]}

  @typedoc "A string or an atom. `:a` and `\"a\"` are the same key."
  @type key :: String.t() | atom

  @typedoc "Identifies one write to a key. Pass it as the `:expected` option of `put/4`."
  @type version :: String.t()

  @typedoc "A request that the store rejected."
  @type error :: {:error, {code :: atom, message :: String.t()}}

  @typedoc "An option of every request."
  @type option :: {:timeout, timeout}

  @typedoc "An option of `put/4` and `increment/4`."
  @type write_option ::
          option | {:ttl, pos_integer} | {:stale, non_neg_integer} | {:durability, :local | :majority | :all}

  @typedoc "What a watch reports. See `watch/3`."
  @type event :: {:put, String.t(), term, version} | {:delete, String.t(), version} | :synced

  @doc """
  Returns a namespace of the store, like `store.namespace(name)` in JavaScript. Namespaces can be nested.

      carts = Tsunagi.Store.namespace(store, "carts")
      Tsunagi.Store.get(carts, "ada")
  """
  @spec namespace(store, String.t()) :: namespace
  def namespace({:namespace, server, names}, name) when is_binary(name), do: {:namespace, server, names ++ [name]}
  def namespace(store, name) when is_binary(name), do: {:namespace, server(store), [name]}

  @doc "Returns the value of a key, or `:error` if it has none."
  @spec get(store, key, [option]) :: {:ok, term} | :error | error
  def get(store, key, options \\ []), do: request(store, {:get, key}, options)

  @doc "Returns the value of a key and its version, or `:error` if it has none."
  @spec entry(store, key, [option]) :: {:ok, term, version} | :error | error
  def entry(store, key, options \\ []), do: request(store, {:entry, key}, options)

  @doc "Returns whether a key has a value. Raises if the store rejects the request, because an error would be truthy."
  @spec has?(store, key, [option]) :: boolean
  def has?(store, key, options \\ []) do
    with {:error, {code, message}} <- request(store, {:has, key}, options), do: raise("#{code}: #{message}")
  end

  @doc "Lists the keys that start with `prefix`."
  @spec keys(store, String.t(), [option]) :: {:ok, [String.t()]} | error
  def keys(store, prefix \\ "", options \\ []) when is_binary(prefix), do: request(store, {:keys, prefix}, options)

  @doc """
  Writes a value, and returns its version.

  ## Options

    * `:ttl` - milliseconds until the value is stale, or `:keep` to keep the key's expiry. Defaults to the store's `ttl`.
    * `:stale` - how many more milliseconds a stale value is kept. Defaults to the store's `stale`.
    * `:expected` - writes only if the key has this version or, with `:absent`, has no value. Otherwise the write fails
      with `:ERR_VERSION`.
    * `:durability` - which nodes must have the write before it is acknowledged: `:local`, `:majority` or `:all`.
      Defaults to the store's `durability`.

  ## Examples

      {:ok, stock, version} = Tsunagi.Store.entry(store, "stock")
      Tsunagi.Store.put(store, "stock", stock - 1, expected: version)
  """
  @spec put(store, key, term, [write_option | {:ttl, :keep} | {:expected, version | :absent}]) :: {:ok, version} | error
  def put(store, key, value, options \\ []), do: write(store, {:put, key, value}, options)

  @doc """
  Returns the value of a key. If it has none, writes the result of `fun` with the `:ttl` and `:durability` options of
  `put/4`.

  Concurrent callers may each run `fun`, but only the first write succeeds, and the others return its value.

  Unlike `store.get(key, load)` in JavaScript, it never refreshes a stale value, so it raises if `:stale` is given. If the
  store has a default `stale`, the value is served until that time has passed too.
  """
  @spec get_or_put(store, key, (() -> term), [option | {:ttl, pos_integer} | {:durability, atom}]) ::
          {:ok, term} | error
  def get_or_put(store, key, fun, options \\ []) when is_function(fun, 0) do
    Keyword.has_key?(options, :stale) &&
      raise ArgumentError, "get_or_put/4 never refreshes a stale value: use only :ttl"

    # The store only sees the options on a miss.
    Keyword.validate!(options, [:timeout, :ttl, :durability])

    with :error <- get(store, key, Keyword.take(options, [:timeout])) do
      value = fun.()

      case put(store, key, value, Keyword.put(options, :expected, :absent)) do
        {:ok, _version} -> {:ok, value}
        {:error, {:ERR_VERSION, _}} -> get_or_put(store, key, fn -> value end, options)
        error -> error
      end
    end
  end

  @doc """
  Atomically adds to a counter that starts at 0, and returns the sum.

  It takes the options of `put/4`, except `:expected`. The `:ttl` counts from the first increment.
  """
  @spec increment(store, key, integer, [write_option]) :: {:ok, integer} | error
  def increment(store, key, by \\ 1, options \\ []) when is_number(by), do: write(store, {:increment, key, by}, options)

  @doc "Sets a key's time to live in milliseconds, or removes it with `:infinity`. Returns whether the key had a value."
  @spec expire(store, key, pos_integer | :infinity, [option]) :: {:ok, boolean} | error
  def expire(store, key, ttl, options \\ []), do: request(store, {:expire, key, ttl}, options)

  @doc "Deletes a key, and returns whether it had a value."
  @spec delete(store, key, [option]) :: {:ok, boolean} | error
  def delete(store, key, options \\ []), do: request(store, {:delete, key}, options)

  @doc "Runs a function that JavaScript added with `store.define`. If it throws, the code is `:ERR_RPC_EXCEPTION`."
  @spec call(store, String.t() | atom, [term], [option]) :: {:ok, term} | error
  def call(store, name, args, options \\ []), do: request(store, {:call, name, args}, options)

  @doc """
  Watches a key, or all keys with a prefix. `{:prefix, ""}` watches every key.

  The calling process receives `{:tsunagi_store, watch, event}` messages: a `:put` for each existing value, then
  `:synced`, and then an `t:event/0` for each change.

      {:ok, watch} = Tsunagi.Store.watch(store, {:prefix, "flags."})
      Process.monitor(watch)

  The watch is a process on the Node.js node. It ends when the caller exits, the store closes or the connection is lost,
  so monitor it, and watch again if it goes down.
  """
  @spec watch(store, key | {:prefix, String.t()}, [option]) :: {:ok, pid} | error
  def watch(store, key_or_prefix, options \\ []), do: request(store, {:watch, key_or_prefix}, options)

  @doc "Ends a watch. Events that it has already sent stay in the mailbox."
  @spec unwatch(store, pid, [option]) :: :ok
  def unwatch(store, watch, options \\ []) when is_pid(watch), do: request(store, {:unwatch, watch}, options)

  # The store validates a write's options. It has no infinite timeout, so the longest that a timer allows stands in.
  defp write(store, request, options) do
    {options, wait} =
      case options[:timeout] do
        nil -> {Keyword.delete(options, :timeout), @default_timeout_ms}
        :infinity -> {Keyword.put(options, :timeout, 0x7FFF_FFFF), :infinity}
        timeout -> {options, timeout + @reply_margin_ms}
      end

    request(store, Tuple.insert_at(request, tuple_size(request), options), timeout: wait)
  end

  defp request({:namespace, server, names}, request, options),
    do: request(server, {:namespace, names, request}, options)

  defp request(store, request, options) do
    options = Keyword.validate!(options, timeout: @default_timeout_ms)
    GenServer.call(server(store), request, options[:timeout])
  end

  defp server(node) when is_atom(node), do: {@default_name, node}
  defp server({name, node}) when is_atom(name) and is_atom(node), do: {name, node}

  defp server(other),
    do: raise(ArgumentError, "expected a node name as an atom, {name, node} or a namespace, got #{inspect(other)}")
end
