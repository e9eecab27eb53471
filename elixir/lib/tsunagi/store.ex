defmodule Tsunagi.Store do
  @moduledoc """
  Reads, writes and watches the key-value store of a Node.js cluster, with failover.

  Add `Tsunagi.RPC` to your supervision tree. Once a connected node has called `node.store()`, pass the name of its
  cluster:

      {:ok, _version} = Tsunagi.Store.put("shop", "greeting", "hello", ttl: 60_000)
      {:ok, "hello"} = Tsunagi.Store.get("shop", "greeting")

  For a store with its own name, such as `node.store({ name: 'sessions' })`, pass `{:sessions, "shop"}`.

  Each request goes to a random node that has the data and can reach the store's quorum or database. Reads are
  consistent: they see every write that was acknowledged before them.

  To use one node only, pass its name in place of the cluster's, such as `:"app@127.0.0.1"`. That needs no
  `Tsunagi.RPC`, and reads the node's local copy, which can lag.

  ## Errors

  A failed request returns `{:error, {code, message}}`. The code is one of the store's, such as `:ERR_VERSION`, or:

    * `:ERR_NOT_FOUND` - no node offered the store in time. Nothing was written.
    * `:ERR_NOCONNECTION` - the node is unreachable, or was lost during the request. A write may have been applied.
    * `:ERR_CLOSED` - the store closed during the request. A write may have been applied.
    * `:ERR_TIMEOUT` - no reply arrived in time. A write may still be applied.

  A read moves to another node if its node fails or stops responding. A write or a `call/4` moves only if it provably
  did not run, so it never applies twice.

  ## Timeouts

  Every request takes a `:timeout` option in milliseconds, which includes the wait for a node. The default of 15,000
  leaves time for a failover. `put/4` and `increment/4` pass the option on to the store, whose own default is 10,000.
  """

  alias Tsunagi.Store.{Client, Watch}

  @default_name :tsunagi_store
  @default_timeout_ms 15_000
  # The extra wait for a write that has its own timeout, because the store's error explains the delay.
  @reply_margin_ms 1_000

  @typedoc "A cluster's name, or a node."
  @type location :: String.t() | node

  @typedoc "The default store of a location, a store's name and its location, or a namespace."
  @type store :: location | {atom, location} | namespace

  @typedoc "The result of `namespace/2`."
  @opaque namespace :: {:namespace, {atom, location}, [String.t()]}

  @typedoc "A string or an atom. `:a` and `\"a\"` are the same key."
  @type key :: String.t() | atom

  @typedoc "Identifies one write to a key. Pass it as the `:expected` option of `put/4`."
  @type version :: String.t()

  @typedoc "A failed request."
  @type error :: {:error, {code :: atom, message :: String.t()}}

  @typedoc "An option of every request."
  @type option :: {:timeout, timeout}

  @typedoc "An option of `put/4` and `increment/4`."
  @type write_option ::
          option | {:ttl, pos_integer} | {:stale, non_neg_integer} | {:durability, :local | :majority | :all}

  @typedoc "What a watch reports. See `watch/3`."
  @type event ::
          {:put, String.t(), term, version}
          | {:delete, String.t(), version | nil}
          | :synced
          | {:ended, {atom, String.t()}}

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
  def get(store, key, options \\ []), do: request(:read, store, {:get, key}, options)

  @doc "Returns the value of a key and its version, or `:error` if it has none."
  @spec entry(store, key, [option]) :: {:ok, term, version} | :error | error
  def entry(store, key, options \\ []), do: request(:read, store, {:entry, key}, options)

  @doc "Returns whether a key has a value. Raises if the request fails, because an error would be truthy."
  @spec has?(store, key, [option]) :: boolean
  def has?(store, key, options \\ []) do
    with {:error, {code, message}} <- request(:read, store, {:has, key}, options), do: raise("#{code}: #{message}")
  end

  @doc "Lists the keys that start with `prefix`."
  @spec keys(store, String.t(), [option]) :: {:ok, [String.t()]} | error
  def keys(store, prefix \\ "", options \\ []) when is_binary(prefix),
    do: request(:read, store, {:keys, prefix}, options)

  @doc """
  Writes a value, and returns its version.

  ## Options

    * `:ttl` - milliseconds until the value is stale, `:infinity`, or `:keep` to keep the key's expiry. Defaults to the
      store's `ttl`.
    * `:stale` - how many more milliseconds a stale value is kept. Defaults to the store's `stale`.
    * `:expected` - writes only if the key has this version or, with `:absent`, has no value. Otherwise the write fails
      with `:ERR_VERSION`.
    * `:durability` - which nodes must have the write before it is acknowledged: `:local`, `:majority` or `:all`.
      Defaults to the store's `durability`.

  ## Examples

      {:ok, stock, version} = Tsunagi.Store.entry(store, "stock")
      Tsunagi.Store.put(store, "stock", stock - 1, expected: version)
  """
  @spec put(store, key, term, [write_option | {:ttl, :keep | :infinity} | {:expected, version | :absent}]) ::
          {:ok, version} | error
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
  def expire(store, key, ttl, options \\ []), do: request(:write, store, {:expire, key, ttl}, options)

  @doc "Deletes a key, and returns whether it had a value."
  @spec delete(store, key, [option]) :: {:ok, boolean} | error
  def delete(store, key, options \\ []), do: request(:write, store, {:delete, key}, options)

  @doc "Runs a function that JavaScript added with `store.define`. If it throws, the code is `:ERR_RPC_EXCEPTION`."
  @spec call(store, String.t() | atom, [term], [option]) :: {:ok, term} | error
  def call(store, name, args, options \\ []), do: request(:write, store, {:call, name, args}, options)

  @doc """
  Watches a key, or all keys with a prefix. `{:prefix, ""}` watches every key.

  The calling process receives `{:tsunagi_store, watch, event}` messages: a `:put` for each existing value, then
  `:synced`, and then an `t:event/0` for each change.

      {:ok, watch} = Tsunagi.Store.watch("shop", {:prefix, "flags."})

  If its node fails, a cluster's watch resumes on another node, and reports how the keys have changed in the meantime.
  A deletion in that time has the version `nil`.

  The last event is `{:ended, {code, message}}` if no node takes over within the `:timeout`, or if a named node is lost.
  The watch is a process, which then exits. It also exits with the caller.
  """
  @spec watch(store, key | {:prefix, String.t()}, [option]) :: {:ok, pid} | error
  def watch(store, key_or_prefix, options \\ []) do
    {server, request} = address(store, {:watch, key_or_prefix})
    Watch.start(server, request, timeout!(options))
  end

  @doc "Ends a watch. Events that it has already sent stay in the mailbox."
  @spec unwatch(store, pid, [option]) :: :ok
  def unwatch(_store, watch, options \\ []) when is_pid(watch) do
    timeout!(options)
    Watch.stop(watch)
  end

  # The store validates a write's options. It has no infinite timeout, so the longest that a timer allows stands in.
  defp write(store, request, options) do
    {options, wait} =
      case options[:timeout] do
        nil -> {Keyword.delete(options, :timeout), @default_timeout_ms}
        :infinity -> {Keyword.put(options, :timeout, 0x7FFF_FFFF), :infinity}
        timeout -> {options, timeout + @reply_margin_ms}
      end

    request(:write, store, Tuple.insert_at(request, tuple_size(request), options), timeout: wait)
  end

  defp request(kind, store, request, options) do
    {server, request} = address(store, request)
    with {:reply, reply, _from} <- Client.request(kind, server, request, timeout!(options)), do: reply
  end

  defp timeout!(options), do: Keyword.validate!(options, timeout: @default_timeout_ms)[:timeout]

  defp address({:namespace, server, names}, request), do: {server, {:namespace, names, request}}
  defp address(store, request), do: {server(store), request}

  defp server({name, location}) when is_atom(name), do: {name, location!(location)}
  defp server(location), do: {@default_name, location!(location)}

  # Only a node's name has an @, which catches a node as a string and a cluster as an atom.
  defp location!(location) do
    if (is_atom(location) or is_binary(location)) and is_atom(location) == String.contains?("#{location}", "@"),
      do: location,
      else:
        raise(ArgumentError, "expected a node name as an atom or a cluster name as a string, got #{inspect(location)}")
  end
end
