defmodule Tsunagi.RPC.Error do
  @moduledoc """
  A failed call to a Node.js service. `node` is the instance that was called, and `reason` is one of:

    * `:thrown` - the function threw. `value` is the thrown term, and a JavaScript error also sets `name` and `code`.
    * `:timeout` - no result arrived in time. The function may still be running.
    * `:exited` - the instance stopped or disconnected during the call. The function may have run.
    * `:unavailable` - no instance appeared in time, or several clusters host the actor's class. The function did not run.
    * `:undefined` - no instance has the function. The function did not run.
    * `:overloaded` - every instance rejected the call. The function did not run.
  """

  defexception [:reason, :message, :name, :code, :value, :node]

  @type t :: %__MODULE__{
          reason: :thrown | :timeout | :exited | :unavailable | :undefined | :overloaded,
          message: String.t(),
          name: String.t() | nil,
          code: String.t() | number | nil,
          value: term,
          node: node | nil
        }

  @doc false
  @spec unavailable(atom | String.t(), node | nil) :: t
  def unavailable(name, node) do
    subject = if node, do: "no connected node named #{node}", else: "no node"
    offer = if is_binary(name), do: "hosts the actor class #{name}", else: "exposes #{inspect(name)}"
    %__MODULE__{reason: :unavailable, message: "#{subject} #{offer}"}
  end

  @doc false
  @spec ambiguous(String.t(), {String.t(), String.t()}) :: t
  def ambiguous(class, {a, b}) do
    [a, b] = for name <- [a, b], do: if(name == "", do: "(unnamed)", else: name)

    message =
      "the clusters #{a} and #{b} both host the actor class #{class}: rename one class, or pass the :node option"

    %__MODULE__{reason: :unavailable, message: message}
  end

  # Converts a host's error reply. A method can throw any code, so no code proves that the method did not run.
  @doc false
  @spec from_actor(map, node) :: t
  def from_actor(value, node) do
    [name, message, code] = for key <- [:name, :message, :code], do: value[key] || value[Atom.to_string(key)]
    reason = Map.get(%{"ERR_TIMEOUT" => :timeout, "ERR_CLOSED" => :exited}, code, :thrown)
    %__MODULE__{reason: reason, name: name, message: message, code: code, value: value, node: node}
  end

  # Converts the reason for which a host has not replied.
  @doc false
  @spec from_exit(term, node, String.t()) :: t
  def from_exit(exit, node, label) do
    reason = Map.get(%{timeout: :timeout, abandoned: :timeout, noproc: :overloaded}, exit, :exited)
    %__MODULE__{reason: reason, message: "#{label} on #{node} failed: #{inspect(exit)}", node: node}
  end

  # Converts an exception that `:erpc.call/5` raised.
  @doc false
  @spec from_erpc(:error | :exit | :throw, term, node, {atom, atom, [term]}) :: t
  def from_erpc(kind, reason, node, {module, function, args}) do
    target = "#{Exception.format_mfa(module, function, length(args))} on #{node}"

    fields =
      case {kind, reason} do
        {:error, {:exception, :undef, [{^module, ^function, called_with, _} | _]}} when is_list(called_with) ->
          [reason: :undefined, message: "#{target} is not exposed"]

        {:error, {:exception, {name, message} = value, [{_, _, _, location} | _]}}
        when is_atom(name) and is_binary(message) ->
          # A nested call can fail with the same code, so only the message proves that this function did not run.
          rejected? = location[:code] == "ERR_OVERLOADED" and String.starts_with?(message, "#{module}.#{function} did")
          reason = if rejected?, do: :overloaded, else: :thrown
          [reason: reason, name: Atom.to_string(name), message: message, code: location[:code], value: value]

        {:error, {:erpc, :timeout}} ->
          [reason: :timeout, message: "#{target} timed out"]

        {:error, {:erpc, :system_limit}} ->
          [reason: :overloaded, message: "#{target} was rejected: the node is overloaded or shutting down"]

        {:error, {:erpc, :noconnection}} ->
          [reason: :exited, message: "#{target} failed: the connection was lost"]

        {:exit, {:signal, signal}} ->
          [reason: :exited, message: "#{target} was stopped: #{inspect(signal)}"]

        {:error, {:exception, value, _stack}} ->
          thrown(target, value)

        {:exit, {:exception, value}} ->
          thrown(target, value)

        {_kind, value} ->
          thrown(target, value)
      end

    struct!(__MODULE__, [node: node] ++ fields)
  end

  defp thrown(target, value), do: [reason: :thrown, value: value, message: "#{target} threw #{inspect(value)}"]
end
