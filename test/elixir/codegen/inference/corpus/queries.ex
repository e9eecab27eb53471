defmodule MyApp.Shop.Queries do
  use MyApp.Calls
  import Ecto.Query
  alias MyApp.{Repo, Shop.Coupon, Shop.Item, Shop.Maker}

  def all, do: Repo.all(Item)
  def makers, do: Repo.all(Maker)
  def first_item, do: Item |> first() |> Repo.one()
  def last_item, do: Item |> last(:inserted_at) |> Repo.one!()
  def none, do: Repo.one(from i in Item, where: i.id < 0)
  def count, do: Repo.aggregate(Item, :count)
  def count_stock, do: Repo.aggregate(Item, :count, :stock)
  def total, do: Repo.aggregate(Item, :sum, :price)
  def any?, do: Repo.exists?(Item)
  def own_get, do: Repo.get(1)
  def own_all, do: Repo.all!(Item)
  @calls [[1], ["2"], [9]]
  def get(id), do: Repo.get(Item, id)
  @calls [[1], [2]]
  def get!(id), do: Repo.get!(Item, id)
  @calls [["tea"], ["pot"]]
  def by_name(name), do: Repo.get_by(Item, name: name)
  @calls [[:live], [:draft]]
  def by_state(state), do: Repo.all_by(Item, state: state)
  @calls [[1], [9]]
  def fetch(id), do: if(item = Repo.get(Item, id), do: {:ok, item}, else: {:error, :not_found})
  @calls [[1], [9]]
  def or_new(id), do: Repo.get(Item, id) || %Item{}
  @calls [[1], [2]]
  def stock_of(id), do: Repo.get!(Item, id).stock
  @calls [[1], [9]]
  def name_of(id), do: with(%Item{name: name} <- Repo.get(Item, id), do: name)
  @calls [[1], [2]]
  def maker_of(id), do: Repo.preload(Repo.get!(Item, id), :maker).maker
  @calls [[0], [5]]
  def page(offset), do: Item |> order_by(:id) |> limit(5) |> offset(^offset) |> Repo.all()
  @calls [[nil], ["tea"]]
  def search(name), do: Repo.all(if name, do: where(Item, name: ^name), else: Item)
  @calls [[[]], [[state: :live]]]
  def filter(filters), do: Item |> where(^filters) |> Repo.all()

  def preloaded, do: Item |> Repo.all() |> Repo.preload(:maker)
  def preloading, do: Repo.all(from m in Maker, preload: :items)
  def preload_join, do: Repo.all(from i in Item, left_join: m in assoc(i, :maker), preload: [maker: m])
  def preload_nil, do: Item |> Repo.get(9) |> Repo.preload(:maker)
  def preload_built, do: Repo.preload(%Item{name: "pot"}, :maker)
  def preload_changed, do: Repo.preload(%{Repo.get!(Item, 1) | name: nil}, :maker)
  def preload_titles, do: Repo.all(from m in Maker, preload: [items: ^from(i in Item, select: i.name)])
  def preload_partial, do: Maker |> Repo.all() |> Repo.preload(items: from(i in Item, select: [:name]))
  def preload_piped, do: Maker |> where([m], m.id > 0) |> preload(items: ^names()) |> Repo.all()
  def preload_pinned, do: Maker |> preload(^[items: names()]) |> Repo.all()
  def preload_ordered, do: Repo.preload(Repo.get!(Maker, 1), items: from(i in Item, order_by: i.name))
  def preload_nested, do: Repo.preload(Repo.get!(Item, 1), maker: [items: names()])
  def preload_names, do: Repo.preload(Repo.get!(Item, 1), maker: [:coupons, items: :maker])
  def preload_function, do: Repo.preload(Repo.get!(Maker, 1), items: fn ids -> Enum.map(ids, &{&1, %{n: 1}}) end)
  def preload_unknown, do: Repo.preload(Repo.get!(Maker, 1), Enum.to_list(items: names()))
  @calls [[[]], [[:maker]], [[maker: :coupons]]]
  def preload_given(preloads \\ []), do: Item |> Repo.get!(1) |> Repo.preload(preloads)
  @calls [[[:coupons]]]
  def preload_given_nested(preloads), do: Repo.all(from i in Item, preload: ^[maker: preloads])
  @calls [[[]], [[preload: :maker]]]
  def preload_option(opts), do: Repo.preload(Repo.get!(Item, 1), List.wrap(opts[:preload]))
  @calls [[[:coupons]]]
  def preload_appended(more), do: Repo.all(from m in Maker, preload: ^([items: names()] ++ more))
  def preload_capture, do: Repo.preload(Repo.get!(Maker, 1), items: &numbered/1)
  def preload_other_join, do: Repo.all(from i in Item, join: c in Coupon, on: true, preload: [maker: c])
  def coupons, do: Repo.all(Coupon)

  def ids, do: Repo.all(from i in Item, select: i.id)
  def digests, do: Repo.all(from i in Item, select: i.digest)
  def codes, do: Repo.all(from m in Maker, select: m.code)
  def turnovers, do: Repo.all(from m in Maker, select: m.turnover)
  def pairs, do: Repo.all(from i in Item, select: {i.name, i.price})
  def rows, do: Repo.all(from i in Item, select: [i.id, i.name])
  def maps, do: Repo.all(from i in Item, select: %{id: i.id, state: i.state, tags: i.tags})
  def nested, do: Repo.all(from i in Item, select: %{item: i, at: %{created: i.inserted_at}})
  def some_fields, do: Repo.all(from i in Item, select: [:stock])
  def some_struct, do: Repo.all(from i in Item, select: struct(i, [:stock]))
  def some_map, do: Repo.all(from i in Item, select: map(i, [:stock]))
  def struct_literal, do: Repo.all(from i in Item, select: %Item{stock: i.stock})
  def replaced_by_fragment, do: Repo.all(from i in Item, select: %{i | stock: fragment("'many'::text")})
  def replaced_by_column, do: Repo.all(from i in Item, select: %{i | id: i.stock})
  def replaced_by_other_type, do: Repo.all(from i in Item, select: %{i | name: i.id})
  def replaced_by_decimal, do: Repo.all(from i in Item, select: %{i | inserted_at: i.price})
  def ranked, do: Repo.all(from i in Item, select: %{i | rank: i.id})
  def ranked_by_fragment, do: Repo.all(from i in Item, select: %{i | rank: fragment("0.5")})
  def merged, do: Repo.all(from i in Item, select_merge: %{rank: i.name})
  def merged_later, do: Item |> select_merge([i], %{stock: i.name}) |> Repo.all()
  def merged_function, do: Repo.all(from i in Item, select: merge(i, %{stock: i.name}))
  def excluded, do: from(i in Item, select: i.id) |> exclude(:select) |> Repo.all()
  def typed, do: Repo.all(from i in Item, select: type(i.id, :string))
  def coalesced, do: Repo.all(from i in Item, select: coalesce(i.stock, 0))
  def maximum, do: Repo.one(from i in Item, where: i.id < 0, select: max(i.id))
  def distinct_states, do: Repo.all(from i in Item, distinct: true, select: i.state)
  def schemaless, do: Repo.all(from i in "items", select: i.state)
  def of_subquery, do: Repo.all(from s in subquery(from i in Item, select: %{id: i.name}), select: s.id)

  def inner, do: Repo.all(from i in Item, join: m in assoc(i, :maker), select: {i.id, m})
  def left, do: Repo.all(from i in Item, left_join: m in assoc(i, :maker), select: {i, m})
  def left_column, do: Repo.all(from i in Item, left_join: m in assoc(i, :maker), select: m.id)
  def left_piped, do: Item |> join(:left, [i], m in assoc(i, :maker)) |> select([_, m], m.id) |> Repo.all()
  def left_named, do: Item |> join(:left, [i], m in assoc(i, :maker), as: :m) |> select([m: m], m.id) |> Repo.all()
  def left_last, do: Item |> join(:left, [i], m in assoc(i, :maker)) |> select([..., m], m.id) |> Repo.all()
  def left_into_field, do: Repo.all(from i in Item, left_join: m in assoc(i, :maker), select: %{i | id: m.id})
  def left_into_assoc, do: Repo.all(from i in Item, left_join: m in assoc(i, :maker), select: %{i | maker: m.name})
  def right, do: Repo.all(from i in Item, right_join: m in assoc(i, :maker), select: i.id)
  def right_records, do: Repo.all(from i in Item, right_join: m in assoc(i, :maker))
  def full, do: Repo.all(from i in Item, full_join: m in Maker, on: m.id == i.maker_id, select: {i.id, m.id})
  def cross, do: Repo.all(from i in Item, cross_join: m in Maker, select: {i.id, m.id})
  @calls [[:inner], [:left], [:right]]
  def joined(kind), do: Item |> join(kind, [i], m in assoc(i, :maker)) |> select([i, m], {i.id, m.id}) |> Repo.all()

  def grouped, do: Repo.all(from i in Item, group_by: i.name, select: {i.name, count(i.id)})
  def grouped_piped, do: Item |> group_by([i], i.id) |> select([i], i.id) |> Repo.all()
  def rollup, do: Repo.all(from i in Item, group_by: fragment("ROLLUP(?)", i.name), select: {i.name, count()})
  def rollup_piped, do: Item |> group_by([i], fragment("ROLLUP(?)", i.id)) |> select([i], i.id) |> Repo.all()
  def rollup_dynamic, do: Item |> group_by(^[dynamic([i], fragment("CUBE(?)", i.id))]) |> select([i], i.id) |> Repo.all()
  def rollup_joined, do: Repo.all(from i in Item, join: m in assoc(i, :maker), group_by: fragment("ROLLUP((?, ?, ?, ?))", m.id, m.name, m.code, m.turnover), select: m)
  def united, do: Repo.all(from i in Item, select: i.id, union: ^stocks())
  def united_all, do: Repo.all(from i in Item, select: count(), union_all: ^stocks())
  def united_piped, do: Item |> select([i], i.id) |> union(^stocks()) |> Repo.all()
  def from_cte, do: from(i in {"c", Item}, select: i.id) |> with_cte("c", as: ^stock_ids()) |> Repo.all()

  def update_all, do: Repo.update_all(Item, inc: [stock: 1])
  def delete_all, do: Repo.delete_all(from i in Item, select: i.id)
  def insert_all, do: Repo.insert_all(Maker, [%{name: "Bo"}], returning: true)

  defp names, do: from(i in Item, select: i.name)
  defp numbered(ids), do: Enum.map(ids, &{&1, %{n: 1}})
  defp stocks, do: from(i in Item, select: i.stock)
  defp stock_ids, do: from(i in Item, select: %{id: i.stock})
end
