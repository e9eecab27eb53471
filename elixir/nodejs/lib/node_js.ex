defmodule NodeJS do
  @moduledoc """
  The interface of the package `nodejs` (elixir-nodejs), so that code and libraries written for it run on `Tsunagi.JS`.

      children = [
        {NodeJS.Supervisor, path: Application.app_dir(:my_app, "priv"), pool_size: 4}
      ]

      NodeJS.call!({"server", :render}, ["Page", %{title: "Hello"}])

  Results are what `JSON.stringify` makes of them, also bytes and dates. Unlike in that package, many calls run at once in
  each process. If your functions need a process for themselves, start the supervisor with `concurrency: 1`.
  """

  alias Tsunagi.JS

  defmodule Error do
    @moduledoc "An error of a JavaScript function, or of the call."
    defexception message: nil, stack: nil
  end

  defmodule Supervisor do
    @moduledoc "The pool of Node.js processes that `NodeJS` calls."

    @doc false
    def child_spec(options), do: %{id: __MODULE__, start: {__MODULE__, :start_link, [options]}}

    @doc "Starts a pool. Options: `:path` (required), `:name`, `:pool_size` and the others of `Tsunagi.JS.start_link/1`."
    @spec start_link(keyword) :: GenServer.on_start()
    def start_link(options \\ []) do
      path = options |> Keyword.fetch!(:path) |> Path.expand()
      separator = if match?({:win32, _}, :os.type()), do: ";", else: ":"

      # As in the original, modules can require each other by their path in the folder, and calls are not confined to it.
      resolution = %{"NODE_PATH" => "#{path}#{separator}#{path}/node_modules", "TSUNAGI_RESOLVE" => "nodejs"}
      env = Enum.into(Keyword.get(options, :env, []), resolution, fn {name, value} -> {to_string(name), value} end)

      options |> Keyword.put_new(:name, __MODULE__) |> Keyword.put(:env, env) |> JS.start_link()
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

  Options are `:timeout` (default 30,000 ms) and the `:name` of the pool. `:binary` and `:esm` are accepted, and not needed.
  """
  @spec call(function_path, [term], keyword) :: {:ok, term} | {:error, String.t() | {:node_js_worker_exit, term}}
  def call(function, args \\ [], options \\ []) do
    options = [name: Supervisor] |> Keyword.merge(options) |> Keyword.take([:name, :timeout])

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
