defmodule Tsunagi.JS.Arguments do
  @moduledoc false

  # Converts terms for JavaScript as JSON would, except that non-UTF-8 binaries remain bytes and integers of any size
  # keep their precision.

  def to_js(term) when is_binary(term) or is_number(term) or term in [nil, true, false], do: term
  def to_js(term) when is_atom(term), do: Atom.to_string(term)
  def to_js(term) when is_list(term), do: Enum.map(term, &to_js/1)
  def to_js(term) when is_tuple(term), do: term |> Tuple.to_list() |> to_js()

  def to_js(%module{} = time) when module in [Date, Time, DateTime, NaiveDateTime],
    do: module.to_iso8601(time)

  # A JSON library knows which fields `@derive` hides.
  def to_js(%_{} = struct) do
    case json_library() do
      nil -> struct |> Map.from_struct() |> to_js()
      library -> struct |> library.encode!() |> library.decode!()
    end
  end

  def to_js(term) when is_map(term), do: Map.new(term, fn {key, value} -> {key(key), to_js(value)} end)
  def to_js(term), do: raise(ArgumentError, "JavaScript has no value for #{inspect(term)}")

  # Like Jason, this spells a struct such as a date with `to_string/1`.
  defp key(key) when is_binary(key) or is_atom(key) or is_number(key), do: key
  defp key(%_{} = struct), do: to_string(struct)
  defp key(key), do: raise(ArgumentError, "JavaScript has no key for #{inspect(key)}")

  # The pool has already loaded whichever of these libraries are available.
  defp json_library do
    Application.get_env(:tsunagi, :json_library) ||
      Enum.find([Jason, JSON], &function_exported?(&1, :encode!, 1))
  end
end
