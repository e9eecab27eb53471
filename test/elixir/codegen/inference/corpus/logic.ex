defmodule MyApp.Shop.Logic do
  use MyApp.Calls
  alias MyApp.{Repo, Shop.Item}

  @tea {:load, Item, 1}
  @items [[@tea], [{:load, Item, 2}]]

  @calls [[true], [false]]
  def signal(stop?), do: if(stop?, do: Process.exit(spawn(fn -> :ok end), :kill), else: :running)
  @calls [[1], [-1], [0]]
  def sign(n), do: cond(do: (n > 0 -> :plus; n < 0 -> :minus; true -> nil))
  @calls [[1], [1.5]]
  def negate(n), do: -n
  @calls [[3]]
  def half(n), do: {n / 2, div(n, 2)}
  @calls [["1"], ["x"]]
  def parse(text), do: Integer.parse(text)
  @calls [["1"], ["x"]]
  def parse_id(text), do: with({id, ""} <- Integer.parse(text), do: {:ok, id})
  @calls [["1"], ["x"]]
  def rescued(text), do: try(do: String.to_integer(text), rescue: (_ -> :invalid))
  @calls [[nil], ["a"]]
  def fallback(value), do: value || 0
  @calls [[nil], [1]]
  def both(value), do: value && :set
  @calls [[true, 1], [false, 1]]
  def strict(a, b), do: a and b
  @calls @items
  def title(item), do: "#{item.name} (#{item.stock})"
  @calls @items
  def in_stock?(%Item{stock: stock}), do: stock != nil and stock > 0
  @calls @items
  def summary(%Item{} = item), do: %{id: item.id, price: item.price, digest: item.digest}
  @calls @items
  def take(item), do: Map.take(item, [:id, :name])
  @calls @items
  def availability(%Item{stock: nil}), do: :unknown
  def availability(%Item{stock: stock}), do: {:left, stock}
  @calls @items
  def first_tag(%Item{tags: [tag | _]}), do: tag
  def first_tag(_), do: nil
  @calls [[@tea]]
  def interpolated(%Item{} = item), do: "#{item.name} (#{item.stock})"
  def interpolated_bytes, do: "hash #{:crypto.hash(:md5, "a")}"
  def joined_bytes, do: Enum.join([:crypto.hash(:md5, "a")], ",")
  def nanoseconds, do: DateTime.to_unix(~U[2026-01-01 00:00:00Z], :nanosecond)
  def milliseconds, do: DateTime.to_unix(~U[2026-01-01 00:00:00Z], :millisecond)
  def later, do: nanoseconds() + 1
  def names, do: Enum.map(Repo.all(Item), & &1.name)
  def names_by_id, do: Map.new(Repo.all(Item), &{&1.id, &1.name})
  def comprehension, do: for(item <- Repo.all(Item), do: item.stock)
  def stripped, do: Enum.map(Repo.all(Item), fn item -> %{item | inserted_at: nil} end)
  def prepended, do: [%Item{} | Repo.all(Item)]

  @calls [[@tea, :read], [@tea, :write], [@tea, :burn]]
  def authorize(%Item{}, :read), do: :ok
  def authorize(%Item{state: :draft}, :write), do: :ok
  def authorize(_, _), do: {:error, :forbidden}
  @calls [[:asc], [:desc], [nil]]
  def direction(order), do: case(order, do: (:asc -> 1; :desc -> -1; _ -> 0))
  @calls [[:all], ["tea"]]
  def atom_or_text(:all), do: 0
  def atom_or_text(name), do: byte_size(name)
  @calls [[:read]]
  def may?(action), do: authorize(%Item{}, action) == :ok
  @calls [[], [[page_size: 1, order: :desc]]]
  def options(opts \\ []), do: {Keyword.get(opts, :page_size, 10), direction(Keyword.get(opts, :order, :asc))}
  @calls [[], [[dry_run: true]]]
  def accessed(opts \\ []), do: if(opts[:dry_run], do: :skipped, else: :done)
  @calls [[[name: "tea"]]]
  def required(opts), do: Keyword.fetch!(opts, :name)
  @calls [[[audit: "me"]]]
  def audited(audit: _data), do: :ok
  @calls [[], [[log: false]]]
  def forwarded(opts \\ []), do: Repo.all(Item, opts)
  @calls [[], [[1, 2]]]
  def not_options(ids \\ []), do: length(ids)
  @calls [["Tea"]]
  def lower(text), do: String.downcase(text)
  @calls [[~D[2026-01-01]]]
  def next_day(date), do: Date.add(date, 1)
end

defmodule MyApp.Shop.Specified do
  alias MyApp.{Repo, Shop.Item}

  @spec find(integer) :: Item.t()
  def find(id), do: Repo.get(Item, id)
  @spec name(integer) :: String.t()
  def name(id), do: Repo.get!(Item, id).name

  def first, do: shared(:first)
  def second, do: shared(:second)
  def third, do: single(:third)
  defp shared(key), do: Process.get(key)
  defp single(key), do: Process.get(key)
end
