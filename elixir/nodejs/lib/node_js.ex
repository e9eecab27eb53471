defmodule NodeJS do
  @moduledoc """
  Implements the API of the `nodejs` package (elixir-nodejs), so code and libraries written for it run on `Tsunagi.JS`.

      children = [
        {NodeJS.Supervisor, path: Application.app_dir(:my_app, "priv"), pool_size: 4}
      ]

      NodeJS.call!({"server", :render}, ["Page", %{title: "Hello"}])

  Results, including binary data and dates, are converted as by `JSON.stringify`. As in `nodejs`, each process runs
  one call at a time. If your functions keep no per-call state in globals, a higher `:concurrency` lets them overlap.
  """

  alias Tsunagi.JS

  defmodule Error do
    @moduledoc "Raised when a JavaScript function throws or the call fails."
    defexception message: nil, stack: nil
  end

  defmodule Supervisor do
    @moduledoc "The pool of Node.js processes that `NodeJS` calls."

    @doc false
    def child_spec(options), do: %{id: __MODULE__, start: {__MODULE__, :start_link, [options]}}

    @doc "Starts a pool. Requires `:path`, and accepts `:name`, `:pool_size` and all `Tsunagi.JS.start_link/1` options."
    @spec start_link(keyword) :: GenServer.on_start()
    def start_link(options \\ []) do
      path = options |> Keyword.fetch!(:path) |> Path.expand()
      separator = if match?({:win32, _}, :os.type()), do: ";", else: ":"

      # As in `nodejs`, modules can require each other relative to `path`, and calls can name modules outside it.
      resolution = %{"NODE_PATH" => "#{path}#{separator}#{path}/node_modules", "TSUNAGI_RESOLVE" => "nodejs"}
      env = Enum.into(Keyword.get(options, :env, []), resolution, fn {name, value} -> {to_string(name), value} end)

      [name: __MODULE__, concurrency: 1] |> Keyword.merge(options) |> Keyword.put(:env, env) |> JS.start_link()
    end

    @doc "Stops the pool that was started without a name."
    @spec stop :: :ok
    def stop, do: GenServer.stop(__MODULE__)

    @doc "See `NodeJS.call/3`."
    defdelegate call(function, args \\ [], options \\ []), to: NodeJS

    @doc "See `NodeJS.call!/3`."
    defdelegate call!(function, args \\ [], options \\ []), to: NodeJS
  end

  @type function_path :: String.t() | tuple

  @doc "See `NodeJS.Supervisor.start_link/1`."
  @spec start_link(keyword) :: GenServer.on_start()
  def start_link(options \\ []), do: Supervisor.start_link(options)

  @doc "See `NodeJS.Supervisor.stop/0`."
  @spec stop :: :ok
  def stop, do: Supervisor.stop()

  @doc """
  Calls a function, and returns `{:ok, result}` or `{:error, message}`.

  The options are `:timeout` (default 30,000 ms) and the pool's `:name`. `:binary` and `:esm` are accepted for
  compatibility, but are unnecessary and ignored. Unlike in `nodejs`, any other option raises an `ArgumentError`.
  """
  @spec call(function_path, [term], keyword) :: {:ok, term} | {:error, String.t() | {:node_js_worker_exit, term}}
  def call(function, args \\ [], options \\ []) do
    options = options |> Keyword.validate!([:timeout, :binary, :esm, name: Supervisor]) |> Keyword.drop([:binary, :esm])

    with {:error, error} <- JS.request(function, args, options, :json) do
      case error.reason do
        :thrown -> {:error, "#{error.message}\n#{error.stack}"}
        :timeout -> {:error, "Call timed out."}
        :exited -> {:error, {:node_js_worker_exit, error.message}}
        :overloaded -> {:error, error.message}
      end
    end
  end

  @doc "Calls a function, and returns its result or raises a `NodeJS.Error`."
  @spec call!(function_path, [term], keyword) :: term
  def call!(function, args \\ [], options \\ []) do
    case call(function, args, options) do
      {:ok, result} -> result
      {:error, {:node_js_worker_exit, message}} -> raise Error, message: message
      {:error, message} -> raise Error, message: message
    end
  end
end
